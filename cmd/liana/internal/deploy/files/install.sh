#!/bin/sh
# Installs the files in this directory, and the programs lianad and liana if they are here too. Run it as root.
#
# It starts the services that are not running, but restarts none, because nodes must restart one at a time.
# Instead, it prints the name of each service that needs a restart. Everything else goes to standard error.
set -eu
cd "$(dirname "$0")"
. ./host.env
exec 3>&1 >&2
umask 022

bin=/usr/local/bin
etc=/etc/liana
units=/etc/systemd/system

say() { echo "$HOST: $*"; }
fail() { say "$*"; exit 1; }
is_node() { [ -f lianad.env ]; }
runs_backups() { [ -f backup.env ]; }
differs() { ! cmp -s "$1" "$2"; }

# program prints the path of the given program as it will be installed.
program() { if [ -f "$1" ]; then echo "./$1"; else echo "$bin/$1"; fi; }

check_program() {
  [ -f "$(program "$1")" ] || fail "$1 is not installed; pass --bin-dir"
  "$(program "$1")" version >/dev/null || fail "$1 does not run here; build it for $(uname -sm)"
}

check_owner() {
  if [ -f $etc/id ]; then
    ! differs id $etc/id || fail "this host belongs to another deployment; use the directory that installed it"
  elif [ -e $etc/liana.yaml ] || ls -A /var/lib/liana/ 2>/dev/null | grep -qvx lost+found; then
    fail "this host already has a node; to replace it, move $etc and /var/lib/liana away"
  fi
}

check_node() {
  check_program lianad
  # The flags are not quoted, because systemd splits them at spaces too.
  "$(program lianad)" config --config liana.yaml $(sed -n 's/^FLAGS=//p' lianad.env) >/dev/null ||
    fail "liana.yaml or the flags of this host are invalid"

  if [ -f $etc/liana.yaml ] && differs $etc/liana.yaml $etc/.liana.yaml && differs $etc/liana.yaml liana.yaml; then
    fail "$etc/liana.yaml was edited here; copy the changes to the deployment's liana.yaml, and delete that file"
  fi

  addresses=$(getent ahosts "$HOST") || fail "the host cannot resolve its own name; add it to DNS or /etc/hosts"
  if echo "$addresses" | grep -qE '^(127\.|::1 )'; then
    fail "the name resolves to a loopback address here, which no other node can reach; correct /etc/hosts"
  fi
}

# outdate records that a running service needs a restart. systemd deletes the record when the service stops,
# so it survives an interrupted installation, but not a restart.
outdate() { [ ! -d "/run/$1" ] || mkdir -p "/run/$1/outdated"; }

# put SOURCE TARGET MODE GROUP [SERVICE] replaces a file atomically. SERVICE reads it only when it starts.
put() {
  differs "$1" "$2" || return 0
  [ -z "${5:-}" ] || outdate "$5"
  install -D -m "$3" -g "$4" "$1" "$2.new"
  sync "$2.new"
  mv "$2.new" "$2"
  say "wrote $2"
}

add_user() { id "$1" >/dev/null 2>&1 || SYSTEMD_LOG_LEVEL=warning systemd-sysusers --inline "u $1 - Liana"; }

install_node() {
  add_user liana
  [ ! -f lianad ] || put lianad $bin/lianad 755 root lianad
  put lianad.service $units/lianad.service 644 root lianad
  put liana.yaml $etc/liana.yaml 640 liana lianad
  install -m 600 liana.yaml $etc/.liana.yaml
  put keys.json $etc/keys.json 640 liana
  put node.key $etc/node.key 640 liana
  put node.pem $etc/node.pem 644 root

  # A running node does not use its list of nodes to join, so a change of that line needs no restart.
  grep -qsxF "$(grep ^FLAGS= lianad.env)" $etc/lianad.env || outdate lianad
  put lianad.env $etc/lianad.env 644 root
}

prepare_backup_dir() {
  # The parent must exist, so that a missing mount is not mistaken for a new directory.
  [ -d "$BACKUP_DIR" ] || mkdir -m 700 "$BACKUP_DIR" || fail "create or mount the parent of $BACKUP_DIR"
  if ! ls -A "$BACKUP_DIR" | grep -qvx lost+found; then
    chown liana-backup: "$BACKUP_DIR" || true # The next check explains a failure.
  fi
  setpriv --reuid liana-backup --regid liana-backup --clear-groups test -w "$BACKUP_DIR" ||
    fail "the backup service cannot write to $BACKUP_DIR; run: chown -R liana-backup: $BACKUP_DIR"
}

install_backups() {
  add_user liana-backup
  [ -z "$BACKUP_DIR" ] || prepare_backup_dir
  put liana-backup.service $units/liana-backup.service 644 root liana-backup
  put location.conf $units/liana-backup.service.d/location.conf 644 root liana-backup
  put backup.env $etc/backup.env 600 root liana-backup
  put backup.key $etc/backup.key 640 liana-backup liana-backup
}

remove_backups() {
  systemctl -q disable --now liana-backup
  rm -f $etc/backup.env $etc/backup.key $units/liana-backup.service.d/location.conf $units/liana-backup.service
  say "removed the backup service; its backups remain"
}

start() {
  systemctl reset-failed "$1" 2>/dev/null || true # This fails if the service has never run.
  systemctl -q enable --now "$1"
  [ ! -d "/run/$1/outdated" ] || echo "$1" >&3
}

check_owner
check_program liana
if is_node; then check_node; fi

put id $etc/id 644 root
put ca.pem $etc/ca.pem 644 root liana-backup
[ ! -f liana ] || put liana $bin/liana 755 root liana-backup
if is_node; then install_node; fi
if runs_backups; then
  install_backups
elif [ -f $units/liana-backup.service ]; then
  remove_backups
fi

systemctl daemon-reload
if is_node; then start lianad; fi
if runs_backups; then start liana-backup; fi
