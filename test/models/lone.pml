/** @guarantee automatic-recovery */
/*
 * A leader that makes and withdraws the promise of a synchronous backup (src/node/membership/discovery/commit-rule.ts), while its requests
 * to the store overlap and arrive late. models.interop.test.ts lists the configurations.
 *
 * Property: whenever the newest heartbeat has the promise, the backup has every committed entry, and no leader can serve without a
 * short lease. A successor may then fence the cluster at any moment, as in heartbeat.pml, and replay it as in synchronous.pml.
 *
 * Abstractions:
 *
 *   - The log is one bit: whether the backup lacks a committed entry. A leader may be alone, or have a peer, at any time.
 *   - An election replaces the leader in place. Its earlier attempts go on, and its term is a part of the round.
 *   - A heartbeat is written if its number is the next. That stands for the conditional write and the listing that confirms it.
 *   - A failover of the store may lose the tail, and a promise counts only in the epoch in which it was written.
 */

#ifndef ROUNDS
#define ROUNDS 8
#endif
#ifndef HEARTBEATS
#define HEARTBEATS 4
#endif

mtype = { elected, quorum, catchingUp, offered, promised, none, short_, long_ };

mtype rule = quorum;
mtype lease = long_;
byte round;
bool isBehind = true;
/* Whether the committed configuration makes every leader need the lease. */
bool needsLease;
bit epoch, catchUpEpoch;

/* The newest heartbeat. */
byte newest;
bool hasPromise;
bit promiseEpoch;
bool wasWithdrawn;

#define STANDS (hasPromise && promiseEpoch == epoch)

inline become(next) { rule = next; round++ }

active proctype leader() {
end:
  do
  :: d_step { rule == quorum && lease != none -> isBehind = true }
  :: d_step { rule == quorum -> needsLease = false }
  :: d_step { rule == quorum && round < ROUNDS -> become(catchingUp); catchUpEpoch = epoch }
  :: d_step { rule == catchingUp && catchUpEpoch == epoch -> isBehind = false }
  :: d_step { rule == catchingUp -> needsLease = true }
  :: d_step { rule == catchingUp -> become(quorum) }
  :: d_step {
      (rule == catchingUp
#ifndef OFFER_BEFORE_CATCHING_UP
      && !isBehind
#endif
#ifndef OFFER_BEFORE_COMMITTING_LEASE
      && needsLease
#endif
      ) -> become(offered);
#ifndef KEEP_LONG_LEASE
      lease = short_
#endif
    }
#ifdef OFFER_TIMES_OUT
  :: d_step { rule == offered -> become(quorum) }
#endif
  :: d_step { round < ROUNDS -> become(elected); lease = none }
  :: d_step { rule == elected && !needsLease -> become(quorum); lease = long_ }
  :: d_step { epoch == 0 -> epoch = 1; isBehind = true }
  od
}

inline plan() {
  planned = round;
#ifdef OFFER_IN_ANY_EPOCH
  mayMake = rule == offered;
#else
  mayMake = rule == offered && catchUpEpoch == boundEpoch;
#endif
  mayRepeat = rule != quorum && rule != catchingUp
}

active [2] proctype attempt() {
  byte number, planned;
  bool found, mayMake, mayRepeat, promises;
  bit boundEpoch;
end:
  do
  :: newest < HEARTBEATS ->
#ifdef PLAN_BEFORE_READING
    d_step { boundEpoch = epoch; plan() }
    d_step { number = newest + 1; found = STANDS }
#else
    d_step { boundEpoch = epoch; number = newest + 1; found = STANDS }
    d_step { plan() }
#endif
    atomic {
      /* A leader that has a peer, or a store that is too slow, leaves the promise out. */
      if
      :: promises = mayMake || (mayRepeat && found)
      :: promises = false
      fi;
      if
      :: number == newest + 1 ->
#ifdef REACH_SECOND_PROMISE
        wasWithdrawn = wasWithdrawn || (hasPromise && !promises && rule == promised);
        assert(!(wasWithdrawn && promises));
#endif
        newest++; hasPromise = promises; promiseEpoch = boundEpoch
      :: else -> number = 0
      fi;
      found = false; mayMake = false; mayRepeat = false; boundEpoch = 0
    }
    d_step {
      if
#ifdef ANY_ROUND_COUNTS
      :: number > 0 ->
#else
      :: number > 0 && planned == round ->
#endif
        lease = (promises || rule == offered -> short_ : long_);
        if
#ifdef DECLINED_OFFER_ENDS
        :: rule == offered && !promises -> become(quorum)
#endif
        :: rule == offered || (rule == elected && promises) -> become(promised)
        :: (rule == elected || rule == promised) && !promises -> become(quorum)
        :: else
        fi
      :: else
      fi;
      number = 0; planned = 0; promises = false
    }
  od
}

active proctype successor() {
end:
  atomic { STANDS && (isBehind || lease == long_) -> assert(false) }
}
