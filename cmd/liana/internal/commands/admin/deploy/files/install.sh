#!/bin/sh
# Installs the files in this directory, and the programs lianad and liana if they are here too. Run it as root,
# on one host at a time, because it restarts the services whose files change. "liana deploy" passes an action:
#
#   check     Change nothing, and print "restart" if the node would restart. All else goes to standard error.
#   apply     Install the files, and keep the previous ones.
#   commit    Delete the previous files.
#   rollback  Return to the previous files.
#   install   Check, apply and commit. This is the default.
set -eu
cd "$(dirname "$0")"
. ./host.env
exec 3>&1 >&2
umask 022

bin=/usr/local/bin
etc=/etc/liana
units=/etc/systemd/system
# This directory holds the files that a service last worked with, until it has worked with their replacements.
previous=/usr/local/.liana-previous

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

# each_file calls a function with SOURCE TARGET MODE GROUP [SERVICE] for each file. SERVICE must restart if the
# file changes. A node restarts for a new authority, because it would keep the connections of the old one.
each_file() {
  $1 id $etc/id 644 root
  $1 ca.pem $etc/ca.pem 644 root lianad
  $1 "$(program liana)" $bin/liana 755 root liana-backup
  if is_node; then
    $1 "$(program lianad)" $bin/lianad 755 root lianad
    $1 liana.yaml $etc/liana.yaml 640 liana lianad
    $1 liana.yaml $etc/.liana.yaml 600 root lianad
    $1 lianad.env $etc/lianad.env 644 root lianad
    $1 join.env $etc/join.env 644 root
    $1 keys.json $etc/keys.json 640 liana
    $1 node.key $etc/node.key 640 liana
    $1 node.pem $etc/node.pem 644 root
    $1 lianad.service $units/lianad.service 644 root lianad
  fi
  if runs_backups; then
    $1 backup.env $etc/backup.env 600 root liana-backup
    $1 backup.key $etc/backup.key 640 liana-backup liana-backup
    $1 location.conf $units/liana-backup.service.d/location.conf 644 root liana-backup
    $1 liana-backup.service $units/liana-backup.service 644 root liana-backup
  fi
}

# A previous file shows that an installation was interrupted, possibly before its restart.
print_if_changed() { if [ -f "$previous$2" ] || { [ -f "$2" ] && differs "$1" "$2"; }; then echo "${5:-}"; fi; }
node_must_restart() { is_node && each_file print_if_changed | grep -qx lianad; }

# copy SOURCE TARGET MODE GROUP replaces a file atomically.
copy() {
  install -D -m "$3" -g "$4" "$1" "$2.new"
  sync "$2.new"
  mv "$2.new" "$2"
}

put() {
  differs "$1" "$2" || return 0
  if [ -n "${5:-}" ] && [ -f "$2" ] && [ ! -f "$previous$2" ]; then copy "$2" "$previous$2" 600 root; fi
  copy "$@"
  say "wrote $2"
}

put_back() { [ ! -f "$previous$2" ] || copy "$previous$2" "$2" "$3" "$4"; }

add_user() { id "$1" >/dev/null 2>&1 || SYSTEMD_LOG_LEVEL=warning systemd-sysusers --inline "u $1 - Liana"; }

prepare_backup_dir() {
  # The parent must exist, so that a missing mount is not mistaken for a new directory.
  [ -d "$BACKUP_DIR" ] || mkdir -m 700 "$BACKUP_DIR" || fail "create or mount the parent of $BACKUP_DIR"
  if ! ls -A "$BACKUP_DIR" | grep -qvx lost+found; then
    chown liana-backup: "$BACKUP_DIR" || true # The next check explains a failure.
  fi
  setpriv --reuid liana-backup --regid liana-backup --clear-groups test -w "$BACKUP_DIR" ||
    fail "the backup service cannot write to $BACKUP_DIR; run: chown -R liana-backup: $BACKUP_DIR"
}

remove_backups() {
  systemctl -q disable --now liana-backup
  rm -f $etc/backup.env $etc/backup.key $units/liana-backup.service.d/location.conf $units/liana-backup.service
  say "removed the backup service; its backups remain"
}

# run VERB SERVICE starts or restarts a service.
run() {
  [ "$1" = start ] || say "restarting $2"
  systemctl reset-failed "$2" 2>/dev/null || true # This fails if the service has never run.
  systemctl -q enable "$2"
  systemctl "$1" "$2"
}

run_services() {
  systemctl daemon-reload
  if node_must_restart; then run restart lianad; elif is_node; then run start lianad; fi
  if ! runs_backups; then return; fi
  if [ -d $previous ]; then run restart liana-backup; else run start liana-backup; fi
}

check() {
  check_owner
  check_program liana
  if is_node; then check_node; fi
}

apply() {
  if is_node; then add_user liana; fi
  if runs_backups; then
    add_user liana-backup
    [ -z "$BACKUP_DIR" ] || prepare_backup_dir
  elif [ -f $units/liana-backup.service ]; then
    remove_backups
  fi

  each_file put
  run_services
}

commit() { rm -rf $previous; }

case ${1:-install} in
  check) check; if node_must_restart; then echo restart >&3; fi ;;
  apply) apply ;;
  commit) commit ;;
  rollback) each_file put_back; run_services; commit ;;
  install) check; apply; commit ;;
  *) fail "unknown action $1" ;;
esac
