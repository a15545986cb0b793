/*
 * Whether a pair can fail over, with late claims, restarts and one-way partitions. pair.pml shows that any claim is safe. This
 * model shows that none leaves the pair dependent on the wrong voter.
 *
 * Properties:
 *
 *   - A member does not become ready while its own claim is stored or in flight for a tiebreaker that it needs.
 *   - Once a connected pair has nothing left to do, both are ready, and nobody has claimed its tiebreaker.
 *   - A member that accepts no connections does not claim before the other has had its chance.
 *   - A closing member does not claim against one that is running.
 *   - Once nothing remains to be done, a follower that cannot reach its leader is not ready.
 *
 * Member 0 leads whenever the two are connected. A claim stays in flight for ever, which is the worst case. Time is
 * modeled by `timeout`: a wait of several election timeouts ends only when nothing else can happen.
 */
#ifndef FAULTS
#define FAULTS 3
#endif

#define LEADER 0
#define FOLLOWER 1
#define BIT(k) (1 << (k))

/* By member, its last configuration: 2k is the pair with tiebreaker k, and 2k + 1 the joint step from k to k + 1. */
byte configuration[2];
#define INCOMING(m) BIT((configuration[m] + 1) / 2)
#define NEEDED(m) (INCOMING(m) | BIT(configuration[m] / 2))
#define IS_JOINT(m) (configuration[m] % 2 == 1)

/* By member, sets of tiebreakers. */
byte claimed[2], maybeTaken[2];
bool accepts[2] = true, isReady[2] = true, isClosing[2];
/* Whether it has noticed the current fault, and whether the other has reported that it hears nothing. */
bool hasLostPeer[2], isUnheard[2];
byte faults;

#define OTHER (1 - _pid)
#define IS_CONNECTED (accepts[0] && accepts[1])
#define CAN_CLAIM(m) (hasLostPeer[m] && !(claimed[m] & INCOMING(m)))
/* The pongs on a member's own connection return if the other accepts it. */
#ifdef DEAF_CLAIMS_AT_ONCE
#define YIELDS false
#else
#define YIELDS accepts[OTHER]
#endif
#ifdef CLOSING_CLAIMS
#define MAY_CLAIM(m) CAN_CLAIM(m)
#else
#define MAY_CLAIM(m) (CAN_CLAIM(m) && !isClosing[m])
#endif
#ifdef READY_BEFORE_RENEWAL
#define AWAITS_RENEWAL false
#else
#define AWAITS_RENEWAL (maybeTaken[_pid] & NEEDED(_pid))
#endif

inline claim() {
  assert(!isClosing[_pid]);
  assert(accepts[_pid] || !accepts[OTHER] || isClosing[OTHER] || (claimed[OTHER] & INCOMING(OTHER)));
  claimed[_pid] = claimed[_pid] | INCOMING(_pid)
}

active [2] proctype member() {
  do
  :: d_step {
      !hasLostPeer[_pid] && (!accepts[_pid] || isUnheard[_pid]) ->
      hasLostPeer[_pid] = true;
      isReady[_pid] = false;
#ifndef CLAIM_IS_FORGOTTEN
      maybeTaken[_pid] = maybeTaken[_pid] | INCOMING(_pid)
#endif
    }
#ifndef NO_REPORT
  :: d_step { hasLostPeer[_pid] && !accepts[_pid] && accepts[OTHER] && !isUnheard[OTHER] -> isUnheard[OTHER] = true }
#endif
  :: d_step { MAY_CLAIM(_pid) && !YIELDS -> claim() }
  :: d_step { timeout && MAY_CLAIM(_pid) -> claim() }
  :: d_step { IS_CONNECTED && hasLostPeer[_pid] -> hasLostPeer[_pid] = false; isUnheard[_pid] = false }
  /* The renewal. */
#ifndef FOLLOWER_KEEPS_QUIET
  :: d_step {
      _pid == FOLLOWER && IS_CONNECTED && !hasLostPeer[_pid] && (maybeTaken[FOLLOWER] & INCOMING(FOLLOWER) & ~maybeTaken[LEADER]) ->
      maybeTaken[LEADER] = maybeTaken[LEADER] | INCOMING(FOLLOWER)
    }
#endif
  :: d_step {
      _pid == LEADER && IS_CONNECTED && !hasLostPeer[_pid] && configuration[FOLLOWER] == configuration[LEADER] &&
      (IS_JOINT(LEADER) || (maybeTaken[LEADER] & INCOMING(LEADER))) -> configuration[LEADER]++
    }
  :: d_step { _pid == FOLLOWER && IS_CONNECTED && configuration[FOLLOWER] < configuration[LEADER] -> configuration[FOLLOWER]++ }
  /* A member catches up before it becomes ready. Its peer may not have noticed a short fault, and is then still ready. */
  :: d_step {
      !isReady[_pid] && IS_CONNECTED && !hasLostPeer[_pid] && configuration[_pid] == configuration[LEADER] && !AWAITS_RENEWAL ->
      isReady[_pid] = true;
      assert(!(claimed[_pid] & NEEDED(_pid)))
    }
  od
}

#define IS_QUIET (timeout && !MAY_CLAIM(0) && !MAY_CLAIM(1))

active proctype environment() {
  bit m;
  do
  :: faults < FAULTS && !hasLostPeer[0] && !hasLostPeer[1] && !isUnheard[0] && !isUnheard[1] ->
    atomic {
      faults++;
      if
      :: m = 0
      :: m = 1
      fi;
      if
      :: accepts[m] = false
      :: accepts[0] = false; accepts[1] = false
      :: isClosing[m] = true
      /* A restart. */
      :: isReady[m] = false; isClosing[m] = false; hasLostPeer[m] = false;
#ifdef RESTART_FORGETS
        maybeTaken[m] = 0
#else
        maybeTaken[m] = INCOMING(m)
#endif
      fi;
      m = 0
    }
    /* The fault is short, or lasts until nothing else can happen. */
    if
    :: true
    :: true -> IS_QUIET; assert(accepts[LEADER] || !isReady[FOLLOWER])
    fi;
    d_step { accepts[0] = true; accepts[1] = true }
  :: true ->
    IS_QUIET;
    assert(isReady[0] && isReady[1] && !((claimed[0] | claimed[1]) & NEEDED(FOLLOWER)));
#ifdef REACH_RENEWAL
    assert(claimed[FOLLOWER] == 0 || claimed[LEADER] != 0 || configuration[FOLLOWER] < 4)
#endif
  od
}
