/** @guarantee copied-disks */
/*
 * The numbered runs of one member, with twins. Each process has a disk, of which all but the first are copies, made at any
 * moment. A process may crash at any step, and its claim may still take effect afterward.
 *
 * Properties:
 *
 *   - Of the runs that serve, at most one would pass its periodic check, so all others stop.
 *   - A run uses a tiebreak only while no later one serves.
 *   - Without a copy, no start is taken for one.
 *
 * The former address and the heartbeats only find more copies, so they are not modeled.
 */
#ifndef DISKS
#define DISKS 2
#endif
#ifndef STARTS
#define STARTS 4 /* in total */
#endif

/* The ledger: each number's nonce, or 0. A nonce is the ordinal of the start that chose it. */
byte recorded[STARTS + 2];
/* By nonce, the number for which a claim is in flight, or 0. */
byte inFlight[STARTS + 1];
byte starts;

/* By disk. Run 0 has no record. */
bool exists[DISKS];
byte number[DISKS], nonce[DISKS];
bool isServing[DISKS];

hidden byte i, current;

#ifdef NO_NONCE
#define IS_OWN(n, own) (recorded[n] != 0)
#else
#define IS_OWN(n, own) (recorded[n] == (own))
#endif
#ifdef NO_SUCCESSOR_CHECK
#define IS_CURRENT(d) (number[d] == 0 || IS_OWN(number[d], nonce[d]))
#else
#define IS_CURRENT(d) ((number[d] == 0 || IS_OWN(number[d], nonce[d])) && recorded[number[d] + 1] == 0)
#endif
#ifdef WINNER_IGNORES_RUNS
#define MAY_WIN(d) true
#else
#define MAY_WIN(d) IS_CURRENT(d)
#endif

inline create(n, value) {
  recorded[n] = (recorded[n] == 0 -> value : recorded[n])
}

inline checkRuns() {
  current = 0;
  for (i : 0 .. DISKS - 1) { current = current + (isServing[i] && IS_CURRENT(i)) }
  assert(current <= 1)
}

proctype replica(byte d) {
  byte fresh;
  if
  :: d == 0 -> goto serving
  :: else
  fi;
start:
  atomic { starts < STARTS -> isServing[d] = false; starts++; fresh = starts }
  /* Completes the claim of the run on the disk, and checks that it is the last. */
#ifndef NO_COMPLETION
  if
  :: number[d] > 0 -> d_step { create(number[d], nonce[d]); checkRuns() }
  :: else
  fi;
#endif
  if
  :: (number[d] > 0 && recorded[number[d]] != 0 && !IS_OWN(number[d], nonce[d])) || recorded[number[d] + 1] != 0 -> goto superseded
  :: else
  fi;
#ifdef CLAIM_BEFORE_SAVE
  create(number[d] + 1, fresh);
  if
  :: goto start
  :: d_step { number[d]++; nonce[d] = fresh }
  fi;
#else
  d_step { number[d]++; nonce[d] = fresh; inFlight[fresh] = number[d] }
  if
  :: goto start
  :: d_step { create(number[d], fresh); inFlight[fresh] = 0; checkRuns() }
  fi;
#endif
  if
  :: IS_OWN(number[d], fresh) -> d_step { isServing[d] = true; fresh = 0; checkRuns() }
  :: else -> goto superseded
  fi;
serving:
  if
  :: goto start
  /* It has read its member's name in the tiebreaker, which its twins can too. */
  :: d_step { MAY_WIN(d) -> for (i : 0 .. DISKS - 1) { assert(!isServing[i] || number[i] <= number[d]) }; skip }
#ifdef REACH_TAKEOVER
  :: assert(d == 0 || !isServing[0] || !IS_CURRENT(d))
#endif
  fi;
  goto serving;
superseded:
  assert(exists[1])
}

init {
  byte next = 1, choice;
  atomic { exists[0] = true; isServing[0] = true; run replica(0) }
  do
  :: atomic {
      next < DISKS ->
      select (choice : 0 .. next - 1);
      exists[next] = true; number[next] = number[choice]; nonce[next] = nonce[choice];
      run replica(next);
      next++; choice = 0
    }
  :: atomic {
      select (choice : 1 .. STARTS);
      if
      :: inFlight[choice] != 0 -> d_step { create(inFlight[choice], choice); inFlight[choice] = 0; checkRuns() }
      :: else
      fi;
      choice = 0
    }
  od
}
