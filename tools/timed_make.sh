#!/usr/bin/env bash
# Makes each goal in turn, and prints how long it took. Ends at the first failure.
set -euo pipefail

for goal; do
    TIMEFORMAT="make $goal took %0R s, with %0U + %0S s of CPU"
    time make --no-print-directory "$goal"
done
