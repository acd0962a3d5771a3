#!/usr/bin/env bash
# Makes each goal in turn, and prints how long it took. Ends at the first failure.
set -euo pipefail

for goal; do
    SECONDS=0
    make --no-print-directory "$goal"
    echo "make $goal took $SECONDS s"
done
