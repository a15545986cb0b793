/** @guarantee sessions */
/*
 * Read leases across a change of leader, restarts and suspensions, with bounded clock drift. It takes from reads.pml that a
 * leader's read succeeds only if no later leader existed when it began, and covers every committed write.
 *
 * Property: a holder that may serve a read has applied every write that has been acknowledged.
 *
 * There is one holder, and one origin that holds the responses to its writes. A deposed leader never has to notice. Requests and
 * grants may arrive at any later time, or never. The other messages arrive at once or never, since a late one only delays a response.
 *
 * Time is a tick of the leaders' and the origin's clocks. The holder's clock may miss one tick in DRIFT_TICKS. It stands
 * for whichever of the monotonic clock and the wall clock is ahead, so a suspension does not stop it.
 */
#define LEASE_TICKS 3
#ifdef NO_MARGIN
#define USABLE_TICKS LEASE_TICKS
#else
#define USABLE_TICKS 2
#endif
#ifdef MORE_DRIFT
#define DRIFT_TICKS 2
#else
#define DRIFT_TICKS LEASE_TICKS
#endif
#define MAX(a, b) ((a) > (b) -> (a) : (b))
#define COUNT_DOWN(ticks) ticks = (ticks > 0 -> ticks - 1 : 0)

byte term = 1, committed, acknowledged;

/* Times are the ticks that remain. By term, what a leader assumes of earlier leases, and knows of its own. */
byte inherited[TERMS + 1], recorded[TERMS + 1];
bool isInvalidated[TERMS + 1];

/* The holder. `pending` is the ID of the request whose grant it awaits, and `asked` what will remain of that lease. */
byte applied, leaseIndex, lease, asked, requests, pending, untilDrift;

/* The origin holds the response to the last write, which was committed in `heldTerm`. */
byte heldTerm, heldTicks;
#define IS_HELD (acknowledged < committed)

/* The last request and the last grant, or 0. */
byte requestId, grantId, grantIndex;

#ifdef REUSES_REQUEST_ID
#define MATCHES_REQUEST (pending != 0)
#else
#define MATCHES_REQUEST (pending == grantId)
#endif

hidden byte t;

inline tickOthers() {
  COUNT_DOWN(heldTicks);
  for (t : 1 .. TERMS) { COUNT_DOWN(inherited[t]); COUNT_DOWN(recorded[t]) }
}

active proctype clocks() {
  do
  :: d_step { tickOthers(); COUNT_DOWN(lease); COUNT_DOWN(asked); COUNT_DOWN(untilDrift) }
  :: d_step { untilDrift == 0 -> tickOthers(); untilDrift = DRIFT_TICKS - 1 }
#ifdef NO_WALL_CLOCK
  :: d_step { tickOthers(); COUNT_DOWN(untilDrift) }
#endif
  od
}

active proctype holder() {
  do
  :: d_step { applied < committed -> applied++ }
  :: d_step { requests < REQUESTS -> requests++; pending = requests; asked = USABLE_TICKS; requestId = requests }
  :: d_step {
      grantId != 0 && MATCHES_REQUEST ->
#ifdef COUNTS_FROM_GRANT
      asked = USABLE_TICKS;
#endif
      lease = asked;
#ifdef GRANT_LOWERS_INDEX
      leaseIndex = grantIndex;
#else
      leaseIndex = MAX(leaseIndex, grantIndex);
#endif
      pending = 0; asked = 0; grantId = 0; grantIndex = 0
    }
  /* A restart. */
  :: d_step { applied = 0; leaseIndex = 0; pending = 0; lease = 0; asked = 0 }
  :: d_step {
      lease > 0 && applied >= leaseIndex ->
#ifdef REACH_READ_BEHIND
      assert(applied == committed || term == 1);
#endif
      assert(applied >= acknowledged)
    }
  od
}

inline respond() {
  acknowledged = committed; heldTerm = 0; heldTicks = 0;
  for (t : 1 .. TERMS) { isInvalidated[t] = false }
}

active proctype origin() {
  do
  :: d_step { committed < WRITES && !IS_HELD -> committed++; heldTerm = term; heldTicks = LEASE_TICKS }
  /* The origin crashes, and another applies the retry as a duplicate. */
#ifdef DUPLICATE_NOT_HELD
  :: d_step { IS_HELD -> heldTicks = 0 }
#else
  :: d_step { IS_HELD -> heldTicks = LEASE_TICKS }
#endif
  :: d_step { IS_HELD && heldTicks == 0 -> respond(); skip }
  od
}

#define OWN_TERM (_pid - 2)
/* The origin publishes to the leader of the write's term, or to a later one. */
#define IS_PUBLISHING (IS_HELD && OWN_TERM >= heldTerm)

active [TERMS] proctype leader() {
  d_step {
    OWN_TERM == 1 || OWN_TERM == term + 1 ->
    term = MAX(term, OWN_TERM);
#ifndef NO_WAIT_AFTER_ELECTION
    inherited[OWN_TERM] = (OWN_TERM == 1 -> 0 : LEASE_TICKS)
#endif
  }
  do
  :: d_step {
      requestId != 0 ->
      recorded[OWN_TERM] = LEASE_TICKS;
      if
#ifndef GRANTS_AFTER_TERM
      :: OWN_TERM < term
#endif
      :: else -> grantId = requestId; grantIndex = committed
      fi;
      requestId = 0
    }
  :: d_step {
      IS_PUBLISHING && recorded[OWN_TERM] > 0 ->
#ifndef IGNORES_INVALIDATION
      leaseIndex = committed;
#endif
      isInvalidated[OWN_TERM] = true
    }
  :: d_step {
      IS_PUBLISHING && inherited[OWN_TERM] == 0 && (recorded[OWN_TERM] == 0 || isInvalidated[OWN_TERM]) ->
#ifdef REACH_EARLY_RESPONSE
      assert(heldTicks == 0 || lease == 0 || applied == committed || OWN_TERM == 1);
#endif
      respond(); skip
    }
  od
}
