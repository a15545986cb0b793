/** @guarantee automatic-recovery */
/*
 * The lease that a leader holds in the bucket, and the fence with which a successor ends it.
 * models.interop.test.ts lists the configurations, and pair.pml shows how to run one.
 *
 * A leader notes the time, lists the numbered records, and reads the newest, n. Unless that is a
 * fence or has a later term, it creates n + 1, which gives it a lease of length L from the time that
 * it noted, and deletes the records before n. While its latest configuration has the flag, it serves
 * only within a lease. A successor that has seen a record with isLeased for longer than L creates a
 * fence after it, lists again, and starts if the fence is the newest record.
 *
 * With WAIVER, a leader that has seen its record without isLeased as the newest may serve without a lease
 * for the rest of its term, even before it has committed in it. It then never promises the lease by itself.
 *
 * Property: once a successor has started, no leader has a lease, and none can serve without one.
 *
 * Only the terms are bounded. Abstractions:
 *
 *   - There is one process per term, which never learns that it was deposed. A crash is a process
 *     that takes no more steps, and every process can pause between any two requests.
 *   - Raft is reduced to what it guarantees about the flag. Only the newest leader reaches a quorum.
 *     A new leader has the flag that last reached one, or a change appended since.
 *   - Time is only an order. A lease lasts as long as it can: until the end of a wait that began after it.
 *     A violation needs only one lease, so one is followed, chosen freely, and Raft commits without any.
 *   - Only the newest record is stored, and a process holds a number as its distance from that one.
 *     At distance 0, reading n later returns the same. At REUSABLE, n + 1 may have been deleted, so
 *     creating it may succeed, whatever was read. It is then not the newest record.
 *   - A leader chooses its record as late as possible, when it could still choose anything that it could before.
 *   - A write that times out may apply at any later time. Of those for the next number only one can,
 *     so only one is kept.
 *   - A listing is atomic. Successors do not interact, so one that may start over stands for all.
 */

#ifndef TERMS
#define TERMS 3
#endif

/* A record is a byte: a fence, or a term and isLeased. */
#define NONE 0
#define FENCE 255
#define RECORD(term, isLeased) ((term) << 1 | (isLeased))
#define TERM(record) ((record) >> 1)
#define IS_LEASED(record) ((record) & 1)

byte newest;
byte lateWrite;

/* By process: the number of records since the one that it listed or created. */
#define SUCCESSOR TERMS
#define REUSABLE 3 /* the creator of n + 3 deletes n + 1 */
byte distance[TERMS + 1] = REUSABLE;

/* Raft. Term 1 starts with the flag set and committed. */
byte newestTerm;
byte quorumTerm = 1; /* the last term whose entries reached a quorum */
bool quorumFlag = true;
bool isChangePending; /* whether a log that can still win an election has the other value */

/* By leader. Leader t has term t + 1. */
bool flag[TERMS]; /* in its latest configuration */
bool isCommitted[TERMS]; /* whether it has committed that configuration, in its term */
bool isReady[TERMS]; /* whether it has committed in its term */
bool isWaived[TERMS];

/* The period of length L from the time that one leader noted. */
#define OVER 0
#define RUNNING 1
#define ENDS_WITH_WAIT 2
#define NOBODY TERMS
byte period;
byte attemptBy = NOBODY; /* until its write succeeds, which makes the period a lease */
#define HAS_LEASE (period != OVER && attemptBy == NOBODY)

bool hasSuccessorStarted;
hidden byte i;

inline onCreated() {
  lateWrite = NONE;
  for (i : 0 .. TERMS) { distance[i] = (distance[i] < REUSABLE -> distance[i] + 1 : REUSABLE) }
  skip
}

inline appendFlag(value) {
  flag[t] = value;
  isCommitted[t] = false;
  isChangePending = isChangePending || quorumTerm == t + 1
}

/* Chooses what to record. A leader that has yet to learn of a commit copies, or records false. */
inline decide() {
  if
#ifdef UNREADY_RECORDS_OWN_FLAG
  :: !isReady[t] -> isLeased = flag[t]
#else
  :: isLeased = IS_LEASED(newest)
#endif
  :: isReady[t] -> isLeased = false
  :: flag[t] && isCommitted[t] && !isWaived[t] -> isLeased = true
  :: flag[t] && isCommitted[t] -> isLeased = false; isTurningOff = true
  fi
}

#ifdef NO_TERM_CHECK
#define MAY_FOLLOW (distance[t] == 0 && newest != FENCE)
#else
#define MAY_FOLLOW (distance[t] == 0 && newest != FENCE && TERM(newest) <= t + 1)
#endif

/* A leader makes one attempt at a time, so it starts no write between turning the lease off and appending that. */
active [TERMS] proctype leader() provided (_pid < newestTerm) {
  byte t = _pid;
  bool isLeased, isTurningOff;
  do
  :: atomic {
      /* Notes the time and lists. A pause between the two only shortens the lease. */
      if
      :: period == OVER -> period = RUNNING; attemptBy = t
      :: skip
      fi;
      distance[t] = 0
    }
    atomic {
      decide();
      if
      :: MAY_FOLLOW -> d_step { newest = RECORD(t + 1, isLeased); onCreated(); distance[t] = 0 }
      :: distance[t] == REUSABLE
      :: MAY_FOLLOW -> lateWrite = RECORD(t + 1, isLeased); goto done
      :: goto done
      fi;
#ifdef TIME_NOTED_AFTER_WRITE
      period = RUNNING;
      attemptBy = t;
#endif
      attemptBy = (attemptBy == t -> NOBODY : attemptBy);
      if
      :: isTurningOff
#ifdef WAIVER
      :: !isLeased && !isTurningOff
#endif
#ifdef WAIVES_DESPITE_PROMISE
      :: isLeased
#endif
      :: !isTurningOff -> goto done
      fi
    }
    atomic {
      /* Lists again, because a record in a reused number turns nothing off. */
      if
#ifndef NO_LISTING_AFTER_TURNING_OFF
      :: distance[t] != 0 -> goto done
#endif
      :: else -> distance[t] = REUSABLE
      fi
    }
    atomic {
#ifdef RENEW_WHILE_TURNING_OFF
      lateWrite = (newest != FENCE && TERM(newest) <= t + 1 -> RECORD(t + 1, true) : lateWrite);
#endif
      if
      :: isTurningOff -> appendFlag(false)
      :: else -> isWaived[t] = true
      fi;
done:
      isLeased = false;
      isTurningOff = false;
      distance[t] = REUSABLE;
      if
      :: attemptBy == t -> period = OVER; attemptBy = NOBODY
      :: else
      fi
    }
  od
}

active [TERMS] proctype raft() provided (newestTerm > 0) {
  byte t = _pid - TERMS;
  do
  :: atomic {
      newestTerm == t ->
      newestTerm++;
      if
      :: flag[t] = quorumFlag
      :: isChangePending -> flag[t] = !quorumFlag
      fi
    }
  :: d_step {
      newestTerm == t + 1 && !isCommitted[t] ->
      isCommitted[t] = true;
      isReady[t] = true;
      quorumTerm = t + 1;
      quorumFlag = flag[t];
      isChangePending = false
    }
  :: d_step { isCommitted[t] && !flag[t] -> appendFlag(true) }
#if defined(CLEAR_BEFORE_RECORDING)
  :: d_step { isCommitted[t] && flag[t] -> appendFlag(false) }
#elif defined(TRUST_EARLIER_RECORD)
  :: d_step { isCommitted[t] && flag[t] && newest == RECORD(t + 1, false) -> appendFlag(false) }
#endif
  :: d_step { hasSuccessorStarted -> assert(!HAS_LEASE && (flag[t] && !isWaived[t] || newestTerm != t + 1)) }
  od
}

active proctype bucket() {
  do
  :: d_step { lateWrite != NONE -> newest = lateWrite; onCreated() }
  od
}

active proctype successor() {
  do
  :: d_step {
      /* Lists, reads, and begins to wait. */
      newest != FENCE && IS_LEASED(newest) ->
      distance[SUCCESSOR] = 0;
      period = (period == OVER -> OVER : ENDS_WITH_WAIT)
    }
    atomic {
#ifndef NO_WAIT
      if
      :: period == ENDS_WITH_WAIT -> period = OVER; attemptBy = NOBODY
      :: else
      fi;
#endif
      if
      :: distance[SUCCESSOR] == 0 -> d_step { newest = FENCE; onCreated(); distance[SUCCESSOR] = 0 }
      :: distance[SUCCESSOR] == REUSABLE
      :: distance[SUCCESSOR] == 0 -> lateWrite = FENCE; goto retry
      :: goto retry
      fi
    }
    atomic {
      /* Lists again, because a fence in a reused number stops nobody. */
      if
#ifndef NO_LISTING_AFTER_FENCE
      :: distance[SUCCESSOR] != 0
#endif
      :: else -> hasSuccessorStarted = true
      fi;
#ifdef REACH_SUCCESSOR
      assert(!(hasSuccessorStarted && isReady[TERMS - 1] && !flag[0])); /* after the lease was turned off, and a failover */
#endif
retry:
      distance[SUCCESSOR] = REUSABLE
    }
  /* It may adopt a fence whose write timed out, if a listing after the read shows it as the newest record. */
  :: d_step { newest == FENCE -> hasSuccessorStarted = true }
  od
}

init {
  d_step {
    newest = RECORD(1, true);
    newestTerm = 1;
    flag[0] = true;
    isCommitted[0] = true;
    isReady[0] = true
  }
}
