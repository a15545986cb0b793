#!/usr/bin/env bash
# The common cron libraries accept the same expressions, and run them on different days.
#
# Software:  node-cron 4.6.0, cron 4.4.0, cron-parser 5.10.7 (which BullMQ uses), croner 11.2.0
# Expected:  As in crontab(5), "0 9 1-7 * 1" runs on days 1 to 7 and on Mondays. The weekday "1/2" is Monday, Wednesday and Friday.
# Observed:  In February 2027, node-cron runs the first once, and the others ten times. cron and cron-parser also run the second on Sundays.
#
# Exits with 0 while this is so, and with 1 when it has changed.
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
npm install --silent --no-audit --no-fund --prefix . node-cron@4.6.0 cron@4.4.0 cron-parser@5.10.7 croner@11.2.0 >/dev/null
seen=$(TZ=UTC node -e '
  const before = (day) => new Date(day - 1000);
  const matches = {
    "node-cron": (text, day) => require("node-cron").createTask(text, () => {}).match(day),
    cron: (text, day) => new (require("cron").CronTime)(text).getNextDateFrom(before(day)).toMillis() === +day,
    "cron-parser": (text, day) => require("cron-parser").CronExpressionParser.parse(text).includesDate(day),
    croner: (text, day) => +new (require("croner").Cron)(text, { sloppyRanges: true }).nextRun(before(day)) === +day,
  };
  const days = Array.from({ length: 28 }, (_, at) => new Date(Date.UTC(2027, 1, at + 1, 9)));
  const count = (text) => (name) => days.filter((day) => matches[name](text, day)).length;
  const names = Object.keys(matches);
  console.log(names.map(count("0 9 1-7 * 1")).join(" "), "/", names.slice(1).map(count("0 9 * * 1/2")).join(" "));')
echo "runs in node-cron, cron, cron-parser and croner / in the last three: $seen"
[[ $seen == "1 10 10 10 / 16 16 12" ]]
