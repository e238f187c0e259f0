# The scripts that run on the test host share these functions.
set -euo pipefail
if [ -z "${LIANA_TEST_HOST:-}" ]; then
  echo "$0 changes the machine that it runs on, so run it under host.sh" >&2
  exit 1
fi

# daemon COMMAND... starts a program that runs until the host ends. Its log is in /var/log.
daemon() { setsid "$@" >"/var/log/$1.log" 2>&1 </dev/null & }

# await COMMAND... repeats a command until it succeeds. After five minutes, it fails and prints the daemons' logs.
await() {
  local deadline=$((SECONDS + 300))
  while [ $SECONDS -lt $deadline ]; do
    "$@" &>/dev/null && return
    sleep 1
  done

  tail -n 20 /var/log/*.log >&2
  "$@"
}

# stand_in TAG PROGRAM... builds an image with BusyBox, this machine's root certificates, and the given programs
# with their libraries. The test host cannot pull images.
stand_in() {
  local root program
  root=$(mktemp -d -p "$STATE")
  mkdir "$root/bin"
  mkdir -m 1777 "$root/tmp"
  chmod 755 "$root"
  cp --parents /etc/ssl/certs/ca-certificates.crt "$root"
  # The loader needs its cache to find a library outside the standard directories.
  cp --parents /etc/ld.so.cache "$root"

  for program in busybox "${@:2}"; do
    cp "$(command -v "$program")" "$root/bin"
    # ldd fails for a static program.
    { ldd "$root/bin/${program##*/}" 2>/dev/null | grep -o '/[^ ]*' || true; } | xargs -r cp --parents -t "$root"
  done
  chroot "$root" /bin/busybox --install -s /bin

  tar -C "$root" -c . | docker import --change 'CMD ["/bin/sleep", "inf"]' - "$1"
}
