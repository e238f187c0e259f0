#!/bin/sh
# Moves the edges of one account to another, and then deletes the first. See docs/recipes.md.
#
#   merge-accounts.sh user:20 user:21
#
# It needs an admin key, and IDs without commas or quotes. If a step fails, the old account stays hidden
# but intact, so remove the cause and run the script again.
set -eu
old=$1
new=$2
if [ "$old" = "$new" ]; then
  echo "cannot merge $old into itself" >&2
  exit 2
fi

# Hiding the account rejects new edges, which the export would miss.
liana vertex hide "$old" --wait
liana export edges --vertex "$old" --all-columns --file old.csv

# Edges to other hidden vertices cannot be added, and an edge between the two accounts would be a loop.
# If the new account is hidden, its edges stay in the file, so that the import fails.
liana vertex hidden >hidden.txt
awk -F, -v OFS=, -v old="$old" -v new="$new" '
  NR == FNR { hidden[$0] = $0 != new; next }
  $1 == old { $1 = new }
  $3 == old { $3 = new }
  $1 != $3 && !hidden[$1] && !hidden[$3]' hidden.txt old.csv >new.csv

liana import edges new.csv --duplicates first
liana vertex delete "$old" --wait --yes
