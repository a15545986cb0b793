/*
 * A pair on a bucket that checks conditions per region, and converges late. Members 0 and 1 are the pair, each in its own region.
 * Member 2 may join either. Any member may crash, for good or to restart with only its log.
 *
 * Properties:
 *
 *   - Once the bucket has converged and every member has checked its claims, only one history has a running member.
 *   - No member stops unless the bucket has accepted two claims.
 *
 * A history is named after the winner that started it. pair.pml covers the log itself.
 */
#ifndef MEMBERS
#define MEMBERS 3 /* or 2 */
#endif
#define NONE 2

/* The tiebreaker's winner in each region. */
byte winner[2] = NONE;
bool hasConverged;
byte claims;

/* By member: its history, and the winner that it checks for, in memory and in its log. */
byte history[3] = NONE, relied[3] = NONE, logged[3] = NONE;
bit region[3];
bool isRunning[3] = true;

#define WIN(m) (logged[m] != NONE -> logged[m] : relied[m])
#define HAS_LOST(m) (WIN(m) != NONE && winner[region[m]] != NONE && winner[region[m]] != WIN(m))

/* A member with another committed history never acknowledges an entry. */
#ifdef ACKNOWLEDGES_ANY_LOG
#define CAN_FOLLOW(leader) true
#else
#define CAN_FOLLOW(leader) (history[_pid] == NONE || history[_pid] == history[leader])
#endif

inline follow(leader) {
  if
  :: history[_pid] == NONE -> history[_pid] = history[leader]; logged[_pid] = logged[leader]; relied[_pid] = NONE
  :: else
  fi;
  /* The loser has acknowledged the record of the win, so the leader drops it. */
  if
  :: _pid == 1 - history[leader] ->
    logged[leader] = NONE; relied[leader] = NONE;
    logged[_pid] = (history[_pid] == history[leader] -> NONE : logged[_pid])
  :: else
  fi
}

#define MAY_FOLLOW(leader) (leader != _pid && isRunning[leader] && history[leader] != NONE && CAN_FOLLOW(leader))

active [MEMBERS] proctype member() provided (isRunning[_pid]) {
  region[_pid] = _pid % 2;
  do
  :: d_step {
      _pid < 2 && history[_pid] == NONE && winner[_pid] == NONE ->
      winner[_pid] = _pid;
      winner[1 - _pid] = (hasConverged -> _pid : winner[1 - _pid]);
      claims++
    }
  :: d_step { _pid < 2 && history[_pid] == NONE && winner[_pid] == _pid -> relied[_pid] = _pid }
  /* The winner demotes the loser. */
  :: d_step {
      relied[_pid] == _pid && history[_pid] == NONE ->
      history[_pid] = _pid;
#ifndef WIN_IS_NOT_LOGGED
      logged[_pid] = _pid
#endif
    }
  :: d_step { MAY_FOLLOW(0) -> follow(0) }
  :: d_step { MAY_FOLLOW(1) -> follow(1) }
  :: d_step { MAY_FOLLOW(2) -> follow(2) }
  :: d_step { _pid == 2 && history[_pid] == NONE -> region[_pid] = 1 - region[_pid] }
  :: relied[_pid] = NONE
  :: isRunning[_pid] = false
#ifndef NO_RECHECK
  :: d_step { HAS_LOST(_pid) -> assert(claims == 2); isRunning[_pid] = false }
#endif
  od
}

#ifdef NO_RECHECK
#define SERVES(m, h) (isRunning[m] && history[m] == h)
#else
#define SERVES(m, h) (isRunning[m] && history[m] == h && !HAS_LOST(m))
#endif
#define IS_SERVED(h) (SERVES(0, h) || SERVES(1, h) || SERVES(2, h))

active proctype bucket() {
  /* Either region's object remains. */
  if
  :: d_step { winner[0] != NONE || winner[1] == NONE -> winner[1] = winner[0]; hasConverged = true }
  :: d_step { winner[1] != NONE -> winner[0] = winner[1]; hasConverged = true }
  fi;
#ifdef REACH_SPLIT
  assert(!(isRunning[0] && history[0] == 0 && isRunning[2] && history[2] == 1));
#endif
  assert(!(IS_SERVED(0) && IS_SERVED(1)))
}
