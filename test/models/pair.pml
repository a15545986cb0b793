/** @guarantee pairs */
/*
 * Raft with a tiebreaker for each pair of voters. models.interop.test.ts lists the configurations that are searched, and their
 * bounds. To run one, and to replay a violation:
 *
 *   spin -DRENEW_WITHOUT_JOINT -a pair.pml && gcc -O2 -DSAFETY -DNOREDUCE -o pan pan.c && ./pan -E
 *   spin -DRENEW_WITHOUT_JOINT -t -p -g pair.pml
 *
 * Properties:
 *
 *   - A term has one leader.
 *   - Committed entries never conflict, and are on a disk and in the newest leader's log.
 *   - No ReadIndex or lease read misses a committed entry.
 *   - A seal covers everything committed, and no write or read follows it. This needs no assertion of
 *     its own. A leader with the seal in its log accepts nothing, and any other would conflict with it or miss it.
 *
 * Abstractions, each with the reason why it hides no violation:
 *
 *   - There are no channels. The log of each term's leader is kept forever, and a member that has
 *     not seen a later term may take its next entry at any time, or never. That covers loss, delay,
 *     duplication and reordering. A member's own log is a prefix of one of these logs.
 *   - A leader writes to its own disk by the same step, so it can lose an entry that a follower has.
 *   - A crash is a member that takes no steps for a while. A leader that votes, campaigns or follows
 *     has restarted or stepped down, and keeps only its disk. A promise outlasts a restart.
 *   - An election is one step, because an earlier vote or a failed campaign only makes a member
 *     ignore messages. For the same reason, no more members vote than are needed. Any member may
 *     campaign. A candidate can reach any term by failing, so one that could win a term at or below
 *     the newest leader's counts as a second leader of that term.
 *   - A leader keeps every acknowledgment, and commits as soon as they form a quorum.
 *   - A member takes no entries until some configuration makes it a voter. It can take the same ones then.
 *   - Once one member may use a winner, all may. A winner only adds a quorum, so a member that has
 *     not read it, or has forgotten it in a restart, can do nothing that one who knows it cannot.
 *   - With CLAIMS, a claim for either voter may apply at any time after the tiebreaker is named. That
 *     covers claims on behalf of another member, timeouts, and claimants that have crashed. Without
 *     CLAIMS, either voter wins at once, which is the worst case if there is only ever one winner.
 *   - A term and an index identify an entry, so tiebreakers are numbered by the change that names them.
 *   - A write, a change of learners and a leader's first entry are the same kind of entry.
 *
 * Not modeled: snapshots, leadership transfer, clock drift, lost disks and liveness.
 */

/* Bounds. A set of members is a bit mask. Member 0 starts as the leader of term 1. */
#ifndef MEMBERS
#define MEMBERS 3
#endif
#ifndef VOTERS
#define VOTERS 3 /* the initial voters: 1, 3 or 7 */
#endif
#ifndef TERMS
#define TERMS 3 /* at most 4 */
#endif
#ifndef ENTRIES
#define ENTRIES 4 /* per log */
#endif
#ifndef WRITES
#define WRITES 1 /* in total, besides each leader's first entry */
#endif
#ifndef CHANGES
#define CHANGES 1 /* in total, at most 7; each names a tiebreaker */
#endif

/*
 * Optional parts:
 *
 *   LEASES          lease reads
 *   SEALS           sealing, which counts as a change
 *   PAIR_SEALS      two safe ways to seal a pair: by its winner, or by an entry that keeps both voters
 *   CLAIMS          claiming, reading the winner and checking the ledger are separate steps
 *   EMPTIED_BUCKET  the bucket is emptied once, and may be registered again under a new identity
 *   OTHER_BUCKET    any member may use a second bucket, which has a ledger of its own
 *   PROMOTION       the bucket is a database. Its standby receives claims late or never, and is promoted
 *                   at any time. The old primary keeps accepting claims, and each request may reach either server
 *
 * The bucket must lose its ledger no later than a tiebreaker, and must not accept a claim while it is
 * not mounted. LEDGER_DELETED_LAST and REMOUNT show that the ledger check cannot replace these assumptions.
 */
#if defined(EMPTIED_BUCKET) || defined(OTHER_BUCKET) || defined(PROMOTION)
#define CLAIMS
#endif

#define BIT(m) (1 << (m))
#define HAS(set, m) (((set) >> (m)) & 1)
#define SIZE(set) (HAS(set, 0) + HAS(set, 1) + HAS(set, 2))

/* An entry is a byte with its term and the configuration in effect there. */
#define JOINT 64
#define SEALED 128
#define TERM(entry) ((entry) & 7)
#define CONFIGURATION(entry) ((entry) & 248)
#define INCOMING(entry) (((entry) >> 3) & 7)
#define OUTGOING(entry) previous[INCOMING(entry)]

/* By change. Change 0 is the initial configuration. */
byte voters[CHANGES + 1];
byte previous[CHANGES + 1];
byte winners[CHANGES + 1]; /* the set of members that anyone takes for the winner */
byte changes, writes;
byte everVoters;

/* By term: the leader's log, including what it has not persisted. Index 0 is the initial configuration. */
byte entries[TERMS * (ENTRIES + 1)];
byte lengths[TERMS];
byte newestTerm = 1;
#define ENTRY(t, at) entries[((t) - 1) * (ENTRIES + 1) + (at)]
#define LENGTH(t) lengths[(t) - 1]
/* Whether the log of term t, up to `length`, contains the entry of `entryTerm` at index `at`. */
#define CONTAINS(t, length, entryTerm, at) ((length) >= (at) && TERM(ENTRY(t, at)) == (entryTerm))

/* By member: its disk. */
byte term[3] = 1;
byte lastTerm[3] = 1;
byte lastIndex[3];
#define ON_DISK(m) ENTRY(lastTerm[m], lastIndex[m])

/* By member: what it holds in memory as a leader. */
bool isLeader[3];
byte commitIndex[3];
byte matchIndex[9];
byte responders[3]; /* those who could respond to the first round after its reads became stale */
#define MATCH(leader, m) matchIndex[(leader) * 3 + (m)]
#define LATEST(leader) ENTRY(term[leader], LENGTH(term[leader]))
#define COMMITTED(leader) ENTRY(term[leader], commitIndex[leader])
#define IS_READY(leader) (isLeader[leader] && TERM(COMMITTED(leader)) == term[leader])

/* The last entry that anyone has committed. */
byte committedTerm = 1, committedIndex;

/*
 * One heartbeat round, chosen freely, whose lease never runs out: a stale read needs only one lease,
 * and no promise made after a round was sent ends before its lease.
 */
#define NOBODY 3
byte leaseHolder = NOBODY, leaseTerm;
byte promised;
bool isLeaseConfirmed;

#ifdef CLAIMS
/* The identities of ledgers. The second one is that of the other bucket, the new registration or the new epoch. */
#define NO_LEDGER 0
#define FIRST_LEDGER 1
#define SECOND_LEDGER 2
byte ledger[2];
byte namedLedger[CHANGES + 1];
byte objects[2 * (CHANGES + 1)];
byte reads[2 * (CHANGES + 1)]; /* the winners that someone has read, and whose ledger it has yet to check */
#define OBJECT(b, change) objects[(b) * (CHANGES + 1) + (change)]
#define READ(b, change) reads[(b) * (CHANGES + 1) + (change)]
#endif

hidden byte i, j, at, set, entry, isQuorum, newTerm, isElected;

#define IS_PAIR(change) (SIZE(voters[change]) == 2)
#define IS_HALF_QUORUM(change) (2 * SIZE(voters[change] & set) > SIZE(voters[change]) || (winners[change] & set) != 0)

/* Sets `isQuorum` to whether `set` is a quorum of the configuration at `entry`. */
inline countQuorum() {
  isQuorum = IS_HALF_QUORUM(INCOMING(entry)) && (!(entry & JOINT) || IS_HALF_QUORUM(OUTGOING(entry)));
#ifdef WINNER_IGNORES_INCOMING
  isQuorum = isQuorum || ((entry & JOINT) && (winners[OUTGOING(entry)] & set));
#endif
#ifdef WINNER_IGNORES_OUTGOING
  isQuorum = isQuorum || (winners[INCOMING(entry)] & set);
#endif
}

inline adoptTerm(m, t) {
  if
  :: term[m] < t ->
    term[m] = t;
    isLeader[m] = false;
    commitIndex[m] = 0;
    responders[m] = 0;
    MATCH(m, 0) = 0; MATCH(m, 1) = 0; MATCH(m, 2) = 0
  :: else
  fi
}

inline append(configuration) {
  ENTRY(term[_pid], LENGTH(term[_pid]) + 1) = (configuration) | term[_pid];
  LENGTH(term[_pid])++
}

inline appendChange(newVoters, flags) {
  changes++;
  voters[changes] = newVoters;
  everVoters = everVoters | newVoters;
  previous[changes] = INCOMING(LATEST(_pid));
  append(changes << 3 | (flags))
}

/* A member that is the only voter does not wait for its promise (raft.ts). The lease ends with its holder's term. */
#define IS_SOLE_VOTER(m) (voters[INCOMING(ON_DISK(m))] == BIT(m) && !(ON_DISK(m) & JOINT))
#ifdef CAMPAIGN_DESPITE_PROMISE
#define IS_BOUND(m) (HAS(promised, m) && m != _pid)
#else
#define IS_BOUND(m) (HAS(promised, m) && !(m == _pid && IS_SOLE_VOTER(m)))
#endif
#ifdef VOTE_FOR_ANY_LOG
#define IS_UP_TO_DATE(m) true
#else
#define IS_UP_TO_DATE(m) (lastTerm[_pid] > lastTerm[m] || (lastTerm[_pid] == lastTerm[m] && lastIndex[_pid] >= lastIndex[m]))
#endif
#define MAY_VOTE(m) (HAS(everVoters, m) && term[m] < TERMS && IS_UP_TO_DATE(m))
#define NEXT ((_pid + 1) % 3)
#define LAST ((_pid + 2) % 3)

/* Wins an election if the members in `choice` grant their votes, form a quorum, and are all needed. */
inline campaign() {
  entry = ON_DISK(_pid);
  set = choice;
  countQuorum();
  isElected = isQuorum;
  newTerm = 0;
  for (i : 0 .. 2) {
    if
    :: isElected && HAS(choice, i) ->
      set = choice & ~BIT(i);
      countQuorum();
      isElected = !IS_BOUND(i) && (i == _pid || !isQuorum);
      newTerm = (term[i] >= newTerm -> term[i] + 1 : newTerm)
    :: else
    fi
  }
  if
  :: isElected && newTerm <= TERMS ->
    assert(newTerm > newestTerm); /* one leader per term */
    newestTerm = newTerm;
    for (i : 0 .. 2) {
      if
      :: HAS(choice, i) -> adoptTerm(i, newTerm)
      :: else
      fi
    }
    for (i : 0 .. lastIndex[_pid]) { ENTRY(newTerm, i) = ENTRY(lastTerm[_pid], i) }
    LENGTH(newTerm) = lastIndex[_pid];
    isLeader[_pid] = true;
    append(CONFIGURATION(entry))
  :: else
  fi
}

#define CAN_PERSIST(t) (t <= newestTerm && term[_pid] <= t && !CONTAINS(lastTerm[_pid], lastIndex[_pid], t, LENGTH(t)))

/* Persists and acknowledges the first entry of term `choice`'s log that this member lacks, dropping any conflicting suffix. */
inline persist() {
  adoptTerm(_pid, choice);
  at = 1;
  do
  :: CONTAINS(lastTerm[_pid], lastIndex[_pid], TERM(ENTRY(choice, at)), at) -> at++
  :: else -> break
  od;
  lastTerm[_pid] = TERM(ENTRY(choice, at));
  lastIndex[_pid] = at;
  for (i : 0 .. 2) {
    if
    :: isLeader[i] && term[i] == choice ->
      MATCH(i, _pid) = (lastTerm[_pid] == choice -> at : 0);
      promised = promised | (i == leaseHolder && i != _pid -> BIT(_pid) : 0)
    :: else
    fi
  }
}

/* States that must be reachable. Each -DREACH_ flag asserts that its state is not. */
#define IS_ALONE (set == BIT(i) && !(entry & JOINT) && IS_PAIR(INCOMING(entry)))
inline checkReachability() {
#if defined(REACH_LEADER_ALONE)
  assert(!(IS_ALONE && term[i] == 1))
#elif defined(REACH_FOLLOWER_ALONE)
  assert(!(IS_ALONE && i == 1 && term[0] == 1))
#elif defined(REACH_SECOND_FAILOVER)
  /* Member 1 won and became the only voter. Member 0 rejoined, and has now won. */
  assert(!(IS_ALONE && i == 0 && winners[0] == BIT(1) && voters[OUTGOING(entry)] == BIT(1) && isLeader[1]))
#elif defined(REACH_SEAL)
  assert(!((entry & SEALED) && winners[0] == BIT(i)))
#elif defined(REACH_NEW_LEDGER)
  assert(!(IS_ALONE && namedLedger[INCOMING(entry)] == SECOND_LEDGER))
#else
  skip
#endif
}

/* Commits what a quorum has acknowledged to leader i. */
inline advanceCommit() {
  for (at : commitIndex[i] + 1 .. LENGTH(term[i])) {
    set = (MATCH(i, 0) >= at) | (MATCH(i, 1) >= at) << 1 | (MATCH(i, 2) >= at) << 2;
    countQuorum();
    if
    :: isQuorum && TERM(ENTRY(term[i], at)) == term[i] ->
      commitIndex[i] = at;
      checkReachability();
      if
      :: at <= committedIndex -> assert(CONTAINS(committedTerm, committedIndex, term[i], at))
      :: else ->
        assert(CONTAINS(term[i], at, committedTerm, committedIndex));
        committedTerm = term[i];
        committedIndex = at
      fi
    :: else
    fi
  }
  /* Forgetting what can no longer matter merges states. */
  for (j : 0 .. 2) { MATCH(i, j) = (MATCH(i, j) > commitIndex[i] -> MATCH(i, j) : 0) }
}

/* A leader that has appended a seal serves nothing. */
#define IS_STALE(leader) (IS_READY(leader) && commitIndex[leader] < committedIndex && !(LATEST(leader) & SEALED))

/* Checks that leader i cannot confirm a stale read, however late the responses arrive. */
inline checkReads() {
  if
  :: IS_STALE(i) ->
    if
    :: responders[i] == 0 -> responders[i] = (term[0] <= term[i]) | (term[1] <= term[i]) << 1 | (term[2] <= term[i]) << 2
    :: else
    fi;
    set = responders[i];
    countQuorum();
    assert(!isQuorum)
  :: else
  fi;
  if
  :: i == leaseHolder ->
    set = promised | BIT(i);
    countQuorum();
    isLeaseConfirmed = isLeaseConfirmed || isQuorum;
#ifdef REACH_LEASE_ALONE
    assert(!(isLeaseConfirmed && IS_ALONE && IS_READY(i) && i == 1));
#endif
    assert(!(isLeaseConfirmed && HAS(voters[INCOMING(entry)], i) && IS_STALE(i)))
  :: else
  fi
}

#define HAS_COMMITTED(m) CONTAINS(lastTerm[m], lastIndex[m], committedTerm, committedIndex)

/* Follows every step. */
inline settle() {
  if
  :: leaseHolder != NOBODY && term[leaseHolder] != leaseTerm ->
    leaseHolder = NOBODY; leaseTerm = 0; promised = 0; isLeaseConfirmed = false
  :: else
  fi;
  for (i : 0 .. 2) {
    if
    :: isLeader[i] -> entry = LATEST(i); advanceCommit()
    :: else
    fi
  }
  for (i : 0 .. 2) {
    if
    :: isLeader[i] -> entry = LATEST(i); checkReads()
    :: else
    fi
  }
  assert(HAS_COMMITTED(0) || HAS_COMMITTED(1) || HAS_COMMITTED(2));
  assert(CONTAINS(newestTerm, LENGTH(newestTerm), committedTerm, committedIndex))
}

#define HAS_SPACE (isLeader[_pid] && LENGTH(term[_pid]) < ENTRIES && !(LATEST(_pid) & SEALED))
#define IS_SETTLED (IS_READY(_pid) && CONFIGURATION(COMMITTED(_pid)) == CONFIGURATION(LATEST(_pid)))
#define CURRENT INCOMING(LATEST(_pid))
/* A leader that has committed its own removal has stepped down. */
#define MAY_CHANGE (HAS_SPACE && IS_SETTLED && !(LATEST(_pid) & JOINT) && HAS(voters[CURRENT], _pid) && changes < CHANGES)

#if defined(ANY_LEADER_SEALS)
#define MAY_SEAL (SIZE(voters[CURRENT]) <= 2)
#elif defined(PAIR_SEALS)
#define MAY_SEAL (voters[CURRENT] == BIT(_pid) || winners[CURRENT] == BIT(_pid))
#else
#define MAY_SEAL (voters[CURRENT] == BIT(_pid))
#endif

inline chooseMembers() {
  if
  :: choice = 1
  :: choice = 2
  :: choice = 3
#if MEMBERS == 3
  :: choice = 4
  :: choice = 5
  :: choice = 6
  :: choice = 7
#endif
  fi
}

#define IS_UNDECIDED(m) (IS_PAIR(changes) && winners[changes] == 0 && HAS(voters[changes], m))

inline chooseWinner() {
  if
#ifndef CLAIMS
  :: IS_UNDECIDED(0) -> winners[changes] = BIT(0)
  :: IS_UNDECIDED(1) -> winners[changes] = BIT(1)
  :: IS_UNDECIDED(2) -> winners[changes] = BIT(2)
#endif
  :: else
  fi
}

active [MEMBERS] proctype member() provided (HAS(everVoters, _pid)) {
  byte choice;
  do
  :: atomic {
      if
      :: lastIndex[_pid] < ENTRIES && term[_pid] < TERMS ->
        if
        :: choice = BIT(_pid)
        :: MAY_VOTE(NEXT) -> choice = BIT(_pid) | BIT(NEXT)
        :: MAY_VOTE(LAST) -> choice = BIT(_pid) | BIT(LAST)
        :: MAY_VOTE(NEXT) && MAY_VOTE(LAST) -> choice = 7
        fi;
        d_step { campaign() }
      :: if
        :: CAN_PERSIST(1) -> choice = 1
        :: CAN_PERSIST(2) -> choice = 2
#if TERMS >= 3
        :: CAN_PERSIST(3) -> choice = 3
#endif
#if TERMS >= 4
        :: CAN_PERSIST(4) -> choice = 4
#endif
        fi;
        d_step { persist(); skip }
      :: d_step { HAS_SPACE && writes < WRITES -> writes++; append(CONFIGURATION(LATEST(_pid))) }
      /* Any change of voters. Choosing the same pair renews its tiebreaker. */
      :: MAY_CHANGE ->
        chooseMembers();
#ifdef CLAIMS
        /* The leader names a ledger that it has seen, however long ago. */
        if
        :: SIZE(choice) == 2 -> namedLedger[changes + 1] = FIRST_LEDGER
        :: SIZE(choice) == 2 && (ledger[0] == SECOND_LEDGER || ledger[1] == SECOND_LEDGER) ->
          namedLedger[changes + 1] = SECOND_LEDGER
        :: else
        fi;
#endif
        d_step {
          if
          :: choice == voters[CURRENT] && SIZE(choice) != 2
#ifdef REBIND_WITHOUT_JOINT
          :: choice == voters[CURRENT] && namedLedger[changes + 1] != namedLedger[CURRENT] -> appendChange(choice, 0)
#endif
#ifdef RENEW_WITHOUT_JOINT
          :: choice == voters[CURRENT] && winners[CURRENT] != 0 -> appendChange(choice, 0)
#endif
          :: else -> appendChange(choice, JOINT)
          fi
        }
        chooseWinner()
      :: d_step { HAS_SPACE && IS_SETTLED && (LATEST(_pid) & JOINT) -> append(CURRENT << 3) }
#ifdef LEARNER_CHANGE_RENAMES
      :: d_step { MAY_CHANGE -> appendChange(voters[CURRENT], 0) }
        chooseWinner()
#endif
#ifdef SEALS
      :: d_step { MAY_CHANGE && MAY_SEAL -> appendChange(BIT(_pid), SEALED) }
#endif
#ifdef PAIR_SEALS
      :: d_step { MAY_CHANGE && IS_PAIR(CURRENT) -> append(CURRENT << 3 | SEALED) }
#endif
#ifdef LEASES
      :: d_step { isLeader[_pid] && leaseHolder == NOBODY -> leaseHolder = _pid; leaseTerm = term[_pid] }
      :: d_step {
          leaseHolder != NOBODY && leaseHolder != _pid && term[_pid] <= leaseTerm && !HAS(promised, _pid) ->
          adoptTerm(_pid, leaseTerm);
          promised = promised | BIT(_pid)
        }
#endif
      fi;
      d_step { settle(); choice = 0 }
    }
  od
}

#ifdef CLAIMS
#ifdef UNCONDITIONAL_WRITE
#define MAY_CREATE(object) true
#else
#define MAY_CREATE(object) (object == 0)
#endif

#if defined(NO_LEDGER_CHECK)
/* Checked only before the claim. */
#define IS_LEDGER_VALID true
#elif defined(UNBOUND_NAME)
#define IS_LEDGER_VALID (ledger[b] != NO_LEDGER)
#elif defined(REMOUNT) || defined(EPOCH_READ_SEPARATELY)
/* The object is read in one place, and the ledger in another. */
#define IS_LEDGER_VALID (ledger[0] == namedLedger[change] || ledger[1] == namedLedger[change])
#else
#define IS_LEDGER_VALID (ledger[b] == namedLedger[change])
#endif

inline chooseClaim() {
  select (change : 0 .. CHANGES);
  select (m : 0 .. 2);
#if defined(OTHER_BUCKET)
  select (b : 0 .. 1)
#elif defined(PROMOTION)
  /* A standby rejects every request. */
  if
  :: b = 0
  :: ledger[1] != NO_LEDGER -> b = 1
  fi
#endif
}

active proctype bucket() provided (everVoters != 0) {
  byte change, m, b;
  do
  :: atomic {
      chooseClaim();
      if
      :: IS_PAIR(change) && HAS(voters[change], m) && !HAS(winners[change], m) ->
        if
        /* A claim applies, some member reads the object, and that member then checks the ledger. */
        :: MAY_CREATE(OBJECT(b, change)) -> OBJECT(b, change) = BIT(m)
        :: OBJECT(b, change) == BIT(m) && !HAS(READ(b, change), m) -> READ(b, change) = READ(b, change) | BIT(m)
        :: HAS(READ(b, change), m) && IS_LEDGER_VALID -> winners[change] = winners[change] | BIT(m)
#ifdef TIMEOUT_WINS
        :: winners[change] = winners[change] | BIT(m)
#endif
        :: else
        fi;
        d_step { settle() }
      :: else
      fi;
      change = 0; m = 0; b = 0
    }
#ifdef EMPTIED_BUCKET
  :: d_step {
      ledger[0] == FIRST_LEDGER ->
#ifndef LEDGER_DELETED_LAST
      ledger[0] = NO_LEDGER;
#endif
      for (i : 0 .. CHANGES) { OBJECT(0, i) = 0 }
      skip
    }
  :: d_step { ledger[0] == NO_LEDGER -> ledger[0] = SECOND_LEDGER }
#endif
#ifdef PROMOTION
  :: d_step {
      ledger[1] == NO_LEDGER ->
      for (i : 0 .. CHANGES) { OBJECT(1, i) = OBJECT(0, i) }
      skip
    }
#ifdef UNBOUND_TIMELINE
  /* The standby has the generation's claim, and so the same identity. */
  :: d_step { ledger[1] == NO_LEDGER -> ledger[1] = FIRST_LEDGER }
#else
  :: d_step { ledger[1] == NO_LEDGER -> ledger[1] = SECOND_LEDGER }
#endif
#endif
  od
}
#endif

init {
  atomic {
    voters[0] = VOTERS;
    ENTRY(1, 0) = 1;
    isLeader[0] = true;
#ifdef CLAIMS
    ledger[0] = FIRST_LEDGER;
    namedLedger[0] = FIRST_LEDGER;
#endif
#ifdef OTHER_BUCKET
    ledger[1] = SECOND_LEDGER;
#endif
    chooseWinner();
    everVoters = VOTERS
  }
}
