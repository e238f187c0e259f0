#!/bin/bash
# Usage: overlay.sh DIR
#
# This script writes DIR/overlay.json for "go build -overlay". The overlay lets package quota slow the clock of a
# program. It changes neither the checkout nor the Go installation.
set -euo pipefail

mkdir -p "$1"
out=$(realpath "$1")
runtime=$(go env GOROOT)/src/runtime
entries="\"$runtime/slowclock.go\": \"$(realpath "$(dirname "$0")")/runtime.go.txt\""

# replace FILE OLD NEW adds a copy of a file of the runtime, in which NEW replaces the only occurrence of OLD.
replace() {
  if [[ $(grep -cF "$2" "$runtime/$1") != 1 ]]; then
    echo "$0: this Go release does not have exactly one \"$2\" in runtime/$1" >&2
    exit 1
  fi

  local text
  text=$(<"$runtime/$1")
  printf '%s\n' "${text/"$2"/"$3"}" >"$out/$1.txt"
  entries+=", \"$runtime/$1\": \"$out/$1.txt\""
}

replace runtime.go 'setenv_c(key, value)' 'setenv_c(key, value); slowSetenv(key, value)'
replace time_nofake.go 'return nanotime1()' 'return slowTime(nanotime1())'
replace time.go 'return time_now()' 'return slowNow()'
replace netpoll_epoll.go 'len(events)), waitms)' 'len(events)), max(-1, min(waitms, 1e6)*int32(slowFactor())))'
replace os_linux.go 'ts.setNsec(ns)' 'ts.setNsec(min(ns, 1e15) * slowFactor())'
replace proc.go 'usleep(delay)' 'usleep(delay * uint32(slowFactor()))'

echo "{\"Replace\": {$entries}}" >"$out/overlay.json"
