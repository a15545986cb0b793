/** @guarantee linearizability */
/*
 * Raft with reads that their own request confirms, and a follower that commits by itself. read-leases.pml builds on the reads of
 * this model.
 *
 * Properties:
 *
 *   - A new leader has every entry that any member has committed.
 *   - A read index covers every entry that any member had committed when the read began.
 *   - A read index is committed.
 *
 * Member 0 leads term 1. Member 1 is the follower that reads and commits by itself, and any voter may be elected. An election is
 * one step, and a leader reads its followers' disks instead of their acknowledgments. Requests and announcements may arrive at
 * any later time, or never. Only leaders and member 1 have entries that are not synced.
 *
 * VOTERS is a set of members. With TIEBREAK, either of two voters may become a quorum by itself. With NEW_VOTERS, entry 1 is a
 * joint configuration, which applies to the members that have it.
 */
#define FOLLOWER 1
#define NOBODY 255
#define BIT(m) (1 << (m))
#define ALL (BIT(MEMBERS) - 1)
#define COUNT(s) (((s) & 1) + ((s) >> 1 & 1) + ((s) >> 2 & 1) + ((s) >> 3 & 1) + ((s) >> 4 & 1))
#define IS_MAJORITY(s, half) (2 * COUNT((s) & (half)) > COUNT(half))
#define MIN(a, b) ((a) < (b) -> (a) : (b))
#define MAX(a, b) ((a) > (b) -> (a) : (b))

/* The terms of a member's entries, from index 1. */
byte entries[MEMBERS * (ENTRIES + 1)];
#define TERM_AT(m, i) entries[(m) * (ENTRIES + 1) + (i)]
#define LAST_TERM(m) TERM_AT(m, last[m])
byte term[MEMBERS] = 1, last[MEMBERS], durable[MEMBERS];
/* On leaders. `announced` is the highest durable index that one has announced. */
bool leads[MEMBERS];
byte commit[MEMBERS], announced[MEMBERS];
byte newestTerm = 1, winner = NOBODY;
/* The announcement in flight, and the one that the follower has received. */
byte sentTerm, sentIndex, leaderDurable;
/* The last entry that any member has committed. */
byte committed, committedTerm;

/* The only read, which ends the run. `confirmers` is the set of members that are known to have voted in no later term since it began. */
mtype = { UNUSED, REQUESTED, ACCEPTED, DONE };
mtype stage = UNUSED;
byte required, requestTerm, server, readIndex, confirmers;

#ifdef NEW_VOTERS
#define IS_NEW_MAJORITY(m, s) (TERM_AT(m, 1) != 1 || IS_MAJORITY(s, NEW_VOTERS))
#else
#define IS_NEW_MAJORITY(m, s) true
#endif
/* As member m counts it. The loser of a tiebreak still needs the winner. */
#define IS_QUORUM(m, s) ((IS_MAJORITY(s, VOTERS) || winner == (m)) && IS_NEW_MAJORITY(m, s))
#define WITH_FOLLOWER(m) (BIT(m) | BIT(FOLLOWER))

#if defined(ANY_REQUEST_CONFIRMS)
#define REQUEST_CONFIRMS(m) true
#elif defined(NEW_HALF_CONFIRMS)
#define REQUEST_CONFIRMS(m) IS_MAJORITY(WITH_FOLLOWER(m), NEW_VOTERS)
#else
#define REQUEST_CONFIRMS(m) IS_QUORUM(m, WITH_FOLLOWER(m))
#endif
#if defined(ANY_FOLLOWER_COMMITS)
#define MAY_ANNOUNCE(m) true
#elif defined(NEW_HALF_COMMITS)
#define MAY_ANNOUNCE(m) IS_MAJORITY(WITH_FOLLOWER(m), NEW_VOTERS)
#else
#define MAY_ANNOUNCE(m) IS_QUORUM(m, WITH_FOLLOWER(m))
#endif
#ifdef ANNOUNCES_UNSYNCED
#define ANNOUNCEABLE(m) last[m]
#else
#define ANNOUNCEABLE(m) durable[m]
#endif
#ifdef COMMITS_UNSYNCED
#define ON_BOTH MIN(leaderDurable, last[FOLLOWER])
#else
#define ON_BOTH MIN(leaderDurable, durable[FOLLOWER])
#endif
#ifdef COMMITS_EARLIER_TERM
#define IS_OWN_TERM true
#else
#define IS_OWN_TERM (TERM_AT(FOLLOWER, ON_BOTH) == term[FOLLOWER])
#endif
#ifdef SERVES_BEFORE_READY
#define IS_READY(m) true
#else
#define IS_READY(m) (term[m] == 1 || TERM_AT(m, commit[m]) == term[m])
#endif
#ifdef IGNORES_ANNOUNCEMENT
#define READ_INDEX(m) commit[m]
#else
#define READ_INDEX(m) MAX(commit[m], announced[m])
#endif
#ifdef RETURNS_UNCOMMITTED
#define IS_RETURNABLE(m) true
#else
#define IS_RETURNABLE(m) (readIndex <= commit[m])
#endif

bool hasStarted;
hidden byte i, j, holders;

inline endRead() {
  stage = DONE; required = 0; requestTerm = 0; server = 0; readIndex = 0; confirmers = 0
}

inline stepDown(m) {
  leads[m] = false; commit[m] = 0; announced[m] = 0;
  if
  :: stage == ACCEPTED && server == m -> endRead()
  :: else
  fi
}

inline adoptTerm(m, later) {
  if
  :: later > term[m] ->
    term[m] = later;
    stepDown(m);
#ifndef ANNOUNCEMENT_SURVIVES
    leaderDurable = (m == FOLLOWER -> 0 : leaderDurable)
#endif
  :: else
  fi
}

inline truncate(m, keep) {
  do
  :: last[m] > keep -> TERM_AT(m, last[m]) = 0; last[m]--
  :: else -> break
  od;
  durable[m] = MIN(durable[m], last[m])
}

inline recordCommit(m, index) {
  if
  :: index > committed -> committed = index; committedTerm = TERM_AT(m, index)
  :: else
  fi
}

/* Sends member m the first entry that it lacks. */
inline replicate(m) {
  d_step {
    leads[_pid] && m != _pid && term[m] <= term[_pid] ->
    adoptTerm(m, term[_pid]);
    for (i : 1 .. last[_pid]) {
      if
      :: TERM_AT(m, i) != TERM_AT(_pid, i) ->
        truncate(m, i - 1);
        last[m] = i;
        TERM_AT(m, i) = TERM_AT(_pid, i);
        durable[m] = (m == FOLLOWER -> durable[m] : i);
        break
      :: else
      fi
    };
    skip
  }
}

#define GRANTS(m) (LAST_TERM(_pid) > LAST_TERM(m) || (LAST_TERM(_pid) == LAST_TERM(m) && last[_pid] >= last[m]))
#define GRANTED(m) ((m) < MEMBERS && GRANTS((m) % MEMBERS) -> BIT(m) : 0)
#define ELECTORS ((GRANTED(0) | GRANTED(1) | GRANTED(2) | GRANTED(3) | GRANTED(4)) & ~absent | BIT(_pid))

active [MEMBERS] proctype member() provided (hasStarted && stage != DONE) {
  byte absent;
  do
  :: d_step { leads[_pid] && last[_pid] < ENTRIES -> last[_pid]++; TERM_AT(_pid, last[_pid]) = term[_pid] }
  :: d_step { durable[_pid] < last[_pid] -> durable[_pid] = last[_pid] }
  /* A power loss. */
  :: d_step {
      durable[_pid] < last[_pid] ->
      truncate(_pid, durable[_pid]);
      stepDown(_pid);
      leaderDurable = (_pid == FOLLOWER -> 0 : leaderDurable)
    }
  :: replicate(0)
  :: replicate(1)
#if MEMBERS > 2
  :: replicate(2)
#endif
#if MEMBERS > 3
  :: replicate(3)
#endif
#if MEMBERS > 4
  :: replicate(4)
#endif
  /* An election. A vote is synced after the voter's entries. */
  :: atomic {
      !leads[_pid] && (VOTERS & BIT(_pid)) && newestTerm < TERMS && last[_pid] < ENTRIES ->
      do
      :: absent < ALL -> absent++
      :: break
      od;
      d_step {
        holders = ELECTORS;
        if
        :: IS_QUORUM(_pid, holders) ->
          newestTerm++;
          for (j : 0 .. MEMBERS - 1) {
            if
            :: holders & BIT(j) -> adoptTerm(j, newestTerm); durable[j] = last[j]
            :: else
            fi
          };
          assert(TERM_AT(_pid, committed) == committedTerm);
          leads[_pid] = true;
          last[_pid]++;
          TERM_AT(_pid, last[_pid]) = newestTerm
        :: else
        fi;
        absent = 0
      }
    }
#ifdef TIEBREAK
  :: d_step { winner == NOBODY && (VOTERS & BIT(_pid)) -> winner = _pid }
#endif
  /* The leader's commit. It may lag behind the follower's. */
  :: d_step {
      leads[_pid] && commit[_pid] < durable[_pid] ->
      holders = 0;
      i = commit[_pid] + 1;
      do
      :: i < durable[_pid] && TERM_AT(_pid, i) != term[_pid] -> i++
      :: else -> break
      od;
      for (j : 0 .. MEMBERS - 1) {
        holders = holders | (durable[j] >= i && TERM_AT(j, i) == term[_pid] && term[j] == term[_pid] -> BIT(j) : 0)
      };
      if
      :: TERM_AT(_pid, i) == term[_pid] && IS_QUORUM(_pid, holders) -> commit[_pid] = i; recordCommit(_pid, i)
      :: else
      fi
    }

  /* The follower's commit. Its own count of the quorum is a second safeguard, which the model leaves out. */
  :: d_step {
      leads[_pid] && _pid != FOLLOWER && ANNOUNCEABLE(_pid) > READ_INDEX(_pid) && MAY_ANNOUNCE(_pid) ->
      announced[_pid] = ANNOUNCEABLE(_pid); sentTerm = term[_pid]; sentIndex = announced[_pid]
    }
  :: d_step {
      _pid == FOLLOWER && sentTerm >= term[_pid] ->
      adoptTerm(_pid, sentTerm); leaderDurable = MAX(leaderDurable, sentIndex); sentTerm = 0; sentIndex = 0
    }
  :: d_step {
      _pid == FOLLOWER && ON_BOTH > committed && IS_OWN_TERM ->
#ifdef REACH_FOLLOWER_COMMIT
      assert(term[_pid] == 1);
#endif
      i = ON_BOTH; recordCommit(_pid, i)
    }

  /* The read. A leader also serves a request from an earlier term. */
  :: d_step { _pid == FOLLOWER && stage == UNUSED -> stage = REQUESTED; required = committed; requestTerm = term[_pid] }
#ifdef REUSES_REQUEST_ID
  /* After a restart, the reply will match a later read. */
  :: d_step { _pid == FOLLOWER && (stage == REQUESTED || stage == ACCEPTED) -> required = committed }
#endif
  :: d_step {
      stage == REQUESTED && leads[_pid] && requestTerm <= term[_pid] && IS_READY(_pid) ->
      stage = ACCEPTED; server = _pid; readIndex = READ_INDEX(_pid); requestTerm = 0;
      confirmers = (REQUEST_CONFIRMS(_pid) -> ALL : BIT(_pid))
    }
  /* A reply to the heartbeat round. */
  :: d_step { stage == ACCEPTED && !(confirmers & BIT(_pid)) && term[_pid] <= term[server] -> confirmers = confirmers | BIT(_pid) }
  :: d_step {
      stage == ACCEPTED && server == _pid && IS_QUORUM(_pid, confirmers) && IS_RETURNABLE(_pid) ->
      assert(readIndex >= required);
      assert(readIndex <= committed);
#ifdef REACH_DEPOSED_READ
      assert(term[_pid] == newestTerm);
#endif
      endRead()
    }
  od
}

init {
  d_step {
    leads[0] = true;
#ifdef NEW_VOTERS
    last[0] = 1; TERM_AT(0, 1) = 1;
#endif
    hasStarted = true
  }
}
