/** @guarantee automatic-recovery */
/*
 * The synchronous backup of a new cluster, and the successor that resumes it. models.interop.test.ts lists the configurations.
 *
 * A leader commits only under a lease, which a heartbeat grants. If that heartbeat promises a synchronous backup, it commits only
 * entries that it has stored in the tail, or that were committed before its term. A heartbeat may withdraw the promise, and
 * lone.pml covers making it again.
 * A successor that sees the promise waits out the leases, fences the cluster, and rebuilds a log from the tail.
 *
 * Property: that log has every entry that is ever committed.
 *
 * Abstractions:
 *
 *   - There is one process per term, which never learns that it was deposed, and may keep appending and uploading.
 *   - Raft is reduced to what it guarantees. Only the newest leader reaches a quorum, and its log is a prefix of an earlier
 *     leader's that has all committed entries. An entry is the term in which it was appended.
 *   - A heartbeat is atomic, and a lease lasts until the successor's wait ends. heartbeat.pml covers how they are numbered.
 *   - The segments of a term are contiguous, so they are one range. The backup's base is the empty log.
 */

#ifndef TERMS
#define TERMS 3
#endif
#ifndef ENTRIES
#define ENTRIES 5
#endif

typedef Log { byte entry[ENTRIES + 1]; byte length };

/* By leader. Leader t has term t + 1. */
Log log[TERMS];
byte commitIndex[TERMS];
byte termStart[TERMS];
bool hasLease[TERMS];
bool isSynchronous[TERMS];
byte storedFirst[TERMS];
byte storedLast[TERMS];
#define BACKED_UP(t) (storedLast[t] > commitIndex[t] -> storedLast[t] : commitIndex[t])

byte newestTerm;
Log committed;

/* The newest heartbeat. */
bool isPromised = true;
bool isFenced;

Log rebuilt;
bool hasSuccessorStarted;
hidden byte i, j;
hidden byte isComplete;

inline checkSuccessor() {
  for (i : 1 .. committed.length) { assert(i <= rebuilt.length && rebuilt.entry[i] == committed.entry[i]) }
}

inline append(t) {
  log[t].length++;
  log[t].entry[log[t].length] = t + 1
}

active [TERMS] proctype leader() {
  byte t = _pid;
  byte from, length, index;

  atomic {
    newestTerm == t ->
    if
    :: t > 0 ->
      select (from : 0 .. t - 1);
      select (length : 0 .. log[from].length);
      isComplete = length >= committed.length && length < ENTRIES;
      for (i : 1 .. committed.length) { isComplete = isComplete && log[from].entry[i] == committed.entry[i] }
      if
      :: !isComplete -> from = 0; length = 0; goto done
      :: else
      fi;
      for (i : 1 .. length) { log[t].entry[i] = log[from].entry[i] }
      log[t].length = length;
      select (index : 0 .. committed.length);
      commitIndex[t] = index;
      from = 0;
      length = 0;
      index = 0
    :: else
    fi;
    newestTerm++;
    append(t);
    termStart[t] = log[t].length
  }

  do
  :: d_step { log[t].length < ENTRIES -> append(t) }
  :: atomic {
      /* Records a heartbeat. */
      !isFenced && newestTerm == t + 1 ->
      if
#ifdef PROMISE_RETURNS
      :: isPromised = true
#endif
      :: isPromised = false
      :: skip
      fi;
      hasLease[t] = true;
      isSynchronous[t] = isPromised
    }
#ifdef END_BEFORE_RECORDING
  :: isSynchronous[t] = false
#endif
  :: d_step {
      /* Stores one more entry. */
      isSynchronous[t] && BACKED_UP(t) < log[t].length ->
      storedLast[t] = BACKED_UP(t) + 1;
      storedFirst[t] = (storedFirst[t] == 0 -> storedLast[t] : storedFirst[t])
    }
  :: atomic {
      newestTerm == t + 1 && hasLease[t] ->
#ifdef COMMIT_BEFORE_STORING
      index = log[t].length;
#else
      index = (isSynchronous[t] -> BACKED_UP(t) : log[t].length);
#endif
      if
      :: index >= termStart[t] ->
        commitIndex[t] = index;
        for (i : 1 .. index) { committed.entry[i] = log[t].entry[i] }
        committed.length = index;
        if
        :: hasSuccessorStarted -> checkSuccessor()
        :: else
        fi
      :: else
      fi;
      index = 0
    }
  od;
done:
  skip
}

inline rebuild() {
  for (j : 0 .. TERMS - 1) {
#ifdef EARLIEST_TERM_WINS
#define T (TERMS - 1 - j)
#else
#define T j
#endif
    if
#ifdef INCOMPLETE_TERM_COUNTS
    :: storedLast[T] > 0 ->
#else
    :: storedLast[T] > 0 && storedLast[T] >= termStart[T] ->
#endif
      for (i : storedFirst[T] .. storedLast[T]) { rebuilt.entry[i] = log[T].entry[i] }
      rebuilt.length = storedLast[T]
    :: else
    fi
  }
  skip
}

active proctype successor() {
#ifdef READ_BEFORE_FENCE
  d_step { rebuild() }
#endif
  d_step {
    isPromised ->
    isFenced = true;
#ifndef NO_WAIT
    for (i : 0 .. TERMS - 1) { hasLease[i] = false }
#endif
    skip
  }
  d_step {
#ifndef READ_BEFORE_FENCE
    rebuild();
#endif
    hasSuccessorStarted = true;
    checkSuccessor();
#ifdef REACH_REPLACED_ENTRY
    assert(!(committed.length > 1 && committed.entry[2] == TERMS && storedLast[0] > 2));
#endif
    skip
  }
}
