#!/usr/bin/env bash
# croner rejects the cron field "5/15" unless it is asked to be sloppy. An earlier major version accepted it.
#
# Software:  croner 11.2.0 and 9.1.0
# Expected:  "5/15 * * * *" means minutes 5, 20, 35 and 50, as in Quartz.
# Observed:  9.1.0 returns minute 5. 11.2.0 throws a TypeError, and returns minute 5 only with `sloppyRanges: true`.
#
# Exits with 0 while this is so, and with 1 when it has changed.
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
npm install --silent --no-audit --no-fund --prefix . old@npm:croner@9.1.0 new@npm:croner@11.2.0 >/dev/null
seen=$(node -e '
  const first = (version, options) => {
    try {
      return new (require(version).Cron)("5/15 * * * *", { utcOffset: 0, ...options }).nextRun(new Date(0)).getUTCMinutes();
    } catch (error) {
      return error.name;
    }
  };
  console.log([first("old"), first("new"), first("new", { sloppyRanges: true })].join(" "));')
echo "9.1.0, 11.2.0, and 11.2.0 with sloppyRanges: $seen"
[[ $seen == "5 TypeError 5" ]]
