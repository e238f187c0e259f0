package spring

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"
)

// productionPage holds the code blocks of docs/production.md. TestTranslationsMatch in tests/arch checks that the
// Chinese page has the same ones.
type productionPage struct {
	setUp, startApp, like, replaceDisk, replaceHost, restore, drill, upgrade, renew, replaceAuthority, rotateKey string
}

func readProductionPage(t *testing.T) productionPage {
	text, err := os.ReadFile("../../../docs/production.md")
	must(t, err)

	var p productionPage
	fields := []*string{
		&p.setUp, &p.startApp, &p.like, &p.replaceDisk, &p.replaceHost, &p.restore, &p.drill, &p.upgrade, &p.renew,
		&p.replaceAuthority, &p.rotateKey,
	}
	blocks := regexp.MustCompile("(?ms)^```\\w*\n(.*?)^```$").FindAllSubmatch(text, -1)
	if len(blocks) != len(fields) {
		t.Fatalf("the page has %d code blocks, but the test runs %d", len(blocks), len(fields))
	}

	for i, block := range blocks {
		*fields[i] = string(block[1])
	}
	return p
}

func TestProductionTakesFewCommands(t *testing.T) {
	// The reader must also clone the repository, enter it, and export the S3 credentials.
	const prerequisites = 3

	p := readProductionPage(t)
	for block, limit := range map[string]int{p.setUp: 12 - prerequisites, p.replaceHost: 3, p.restore: 4} {
		if strings.ContainsAny(block, ";&|<>(`") || strings.Count(block, "\n") > limit {
			t.Errorf("want at most %d lines, each with one command that edits no file:\n%s", limit, block)
		}
	}
}

// production follows the page on a site.
type production struct {
	*site
	page productionPage
}

func TestProductionPage(t *testing.T) {
	requireExample(t)
	built(t, "likes.jar")
	p := production{site: startSite(t), page: readProductionPage(t)}

	// Each step depends on the state that the earlier ones leave.
	_ = t.Run("set up", p.testSetUp) &&
		t.Run("secrets", p.testSecrets) &&
		t.Run("application", p.testApplication) &&
		t.Run("mistakes", p.testMistakes) &&
		t.Run("renew", p.testRenew) &&
		t.Run("restore drill", p.testDrill) &&
		t.Run("restore on a new host", p.testRestoreOnNewHost) &&
		t.Run("rolling changes", p.testRollingChanges) &&
		t.Run("lost disk", p.testLostDisk) &&
		t.Run("lost host", p.testLostHost) &&
		t.Run("rotate a key", p.testRotateKey) &&
		t.Run("lost disks", p.testLostDisks) &&
		t.Run("backup directory", p.testBackupDirectory)
}

// runUntilHealthy runs a block that ends with a status command. It repeats that command, because a busy machine
// can degrade the cluster for a moment.
func (p production) runUntilHealthy(t *testing.T, block string, patterns ...string) {
	t.Helper()
	m := regexp.MustCompile(`(?s)^(.*)(liana (cluster )?status)\n$`).FindStringSubmatch(block)
	if m == nil {
		t.Fatalf("the block does not end with the status:\n%s", block)
	}

	p.run(t, m[1], patterns...)
	p.waitFor(t, m[2]+` >status; grep 'health *healthy' status; grep 'backups *recoverable from' status`)
}

func (p production) testSetUp(t *testing.T) {
	// Each installation waits for the next report of the backup service, so this setting shortens all steps.
	const install = "liana deploy install"
	const shorten = "sed -i 's/^FLAGS=/&--archive-interval 500ms/' prod/backup.env\n"

	p.runUntilHealthy(t, strings.Replace(p.page.setUp, install, shorten+install, 1))
	p.run(t, `liana backup list s3://backups/liana -o json`, `"verified": true`)
}

func (p production) testSecrets(t *testing.T) {
	p.run(t, `ssh db3 'stat -c %U /proc/$(systemctl show -P MainPID lianad)'`, `^liana\n$`)
	p.run(t, `ssh db3 'stat -c %U /proc/$(systemctl show -P MainPID liana-backup)'`, `^liana-backup\n$`)
	p.run(t, `ssh db3 'cd /etc/liana; stat -c "%n %a %U:%G" backup.env backup.key node.key'`,
		`^backup.env 600 root:root\nbackup.key 640 root:liana-backup\nnode.key 640 root:liana\n$`)

	// search prints the files of the hosts that contain one of the lines of its input.
	const search = ` >patterns; for h in db1 db2 db3; do
		ssh $h 'grep -rlFf - /etc /usr/local /var /tmp /proc/[0-9]*/cmdline 2>/dev/null; true' <patterns |
			sed "s/^/$h:/" | sort
	done`
	p.run(t, `{ cat prod/{admin,app,metrics}.key; sed -n 3p prod/ca.key; }`+search, `^$`)
	p.run(t, `{ cat prod/backup.key; echo $AWS_SECRET_ACCESS_KEY; }`+search,
		`^db3:/etc/liana/backup.env\ndb3:/etc/liana/backup.key\n$`)

	p.reject(t, `ssh db1 liana status --addr db1:7400 --ca /etc/liana/ca.pem`, "API_KEY_MISSING")
	p.reject(t, `liana key list --key-file prod/app.key`, "has the role write")
	p.reject(t, `liana edge list note:7 like --in --key-file prod/metrics.key`, "has the role metrics")
	p.run(t, `promtool check config prod/prometheus.yml`)
	p.run(t, scrape("db2")+` | grep ^liana_certificate`, `liana_certificate_expiry_timestamp_seconds.*node.pem`)
}

// scrape returns a script that reads the metrics of a host as Prometheus does.
func scrape(host string) string {
	return `printf 'Authorization: Bearer %s' "$(cat prod/metrics.key)" |
		curl -fsS --cacert prod/ca.pem -H @- https://` + host + `:7401/metrics`
}

func (p production) testApplication(t *testing.T) {
	// The default time limits suit a web server, but not a test on a busy machine.
	p.run(t, "export LIANA_TIMEOUT=30s LIKES_FEEDTIMEOUT=30s\n"+p.page.startApp)
	p.waitFor(t, `curl -fsS 127.0.0.1:8080/actuator/health`)
	p.run(t, p.page.like, `"likes":1\b`)
	p.run(t, `curl -fsS -H 'X-User: 42' '127.0.0.1:8080/feed?notes=7'`, `"liked":true`)
}

// processes returns the process IDs of the nodes on the hosts, which are separated by spaces.
func (p production) processes(t *testing.T, hosts string) []string {
	return strings.Fields(p.run(t, `for h in `+hosts+`; do ssh $h systemctl show -P MainPID lianad; done`))
}

// expectNoRestart fails the test if the node on one of the hosts restarts before the test ends.
func (p production) expectNoRestart(t *testing.T, hosts string) {
	before := p.processes(t, hosts)
	t.Cleanup(func() {
		if after := p.processes(t, hosts); !slices.Equal(before, after) {
			t.Errorf("the processes of the nodes changed from %v to %v", before, after)
		}
	})
}

func (p production) testMistakes(t *testing.T) {
	p.expectNoRestart(t, "db1 db2 db3")

	const settings = " --hosts db1,db2,db3 --backup-location /mnt/liana"
	p.reject(t, "liana deploy init prod"+settings, "already exists")
	p.reject(t, "liana deploy init other"+settings+"; liana deploy install other", "belongs to another deployment")

	p.reject(t, `cp prod/liana.yaml .; echo 'memory: 1' >>prod/liana.yaml; liana deploy install prod`, "are invalid")
	p.reject(t, `cp liana.yaml prod/; ssh db1 'echo "memory: 1GiB" >>/etc/liana/liana.yaml'
		liana deploy install prod`, "was edited here")
	p.run(t, `ssh db1 sed -i /^memory/d /etc/liana/liana.yaml`)

	p.reject(t, `ssh db1 'sed -i s/^10.0.0.1/127.0.1.1/ /etc/hosts'; liana deploy install prod`, "loopback address")
	p.run(t, `ssh db1 'sed -i s/^127.0.1.1/10.0.0.1/ /etc/hosts'`)
}

func (p production) testRenew(t *testing.T) {
	p.expectNoRestart(t, "db1 db2 db3")

	p.run(t, `cp -r prod/certs old-certs`)
	p.run(t, p.page.renew)
	p.waitFor(t, `for h in db1 db2 db3; do
		if cmp {prod/,old-}certs/$h.pem; then exit 1; fi
		curl -fsS --cacert prod/ca.pem -o /dev/null -w '%{certs}' https://$h:7401/readyz >served
		grep -F "$(sed -n 2p prod/certs/$h.pem)" served
	done`)
}

func (p production) testDrill(t *testing.T) {
	p.run(t, p.page.drill, `(?m)^(note:7 +)?1$`, `msg=starting .*data_dir=drill`, `creating a new cluster`)

	// This is the drill without its first line.
	p.reject(t, `liana restore s3://backups/liana`, "CLUSTER_EXISTS")
}

func (p production) testRestoreOnNewHost(t *testing.T) {
	p.run(t, `liana deploy init single --hosts db4 --backup-location /mnt/liana`)
	p.run(t, `liana deploy install single --bin-dir bin --await-init`, `the nodes are empty`)
	p.run(t, `(source single/env; liana restore s3://backups/liana; liana edge count note:7 like --in)`, `\b1\n$`)

	// A single node waits too after it has lost its disk.
	p.run(t, `ssh db4 'systemctl stop lianad && rm -r /var/lib/liana'`)
	p.run(t, `liana deploy install single`, `the nodes are empty`)

	p.run(t, `ssh db4 'systemctl stop "liana*" && rm -r /etc/liana /var/lib/liana /mnt/liana'`)
}

// testRollingChanges requires that the application loses no request while the nodes restart.
func (p production) testRollingChanges(t *testing.T) {
	p.run(t, `(
		for ((user = 100; ; user++)); do
			curl -fsS -X PUT -H "X-User: $user" 127.0.0.1:8080/notes/8/like >/dev/null 2>>failures || true
			if [ -e stop ]; then break; fi
			sleep 0.2
		done
		echo $((user - 99)) >sent
	) &`)

	_ = t.Run("upgrade", p.testUpgrade) &&
		t.Run("late rollback", p.testLateRollback) &&
		t.Run("new authority", p.testNewAuthority)

	p.waitFor(t, `touch stop; test -s sent`)
	p.run(t, `cat failures`, `^$`)
	p.run(t, countsAllSent)
}

const countsAllSent = `liana edge count note:8 like --in --linearizable | grep -w "$(cat sent)$"`

func (p production) testUpgrade(t *testing.T) {
	before := p.processes(t, "db1 db2 db3")
	p.runUntilHealthy(t, p.page.upgrade,
		`(?s)db1: restarting lianad.*db2: installing.*db2: restarting lianad.*db3: installing.*`+
			`db3: restarting lianad.*db3: restarting liana-backup`)
	for i, pid := range p.processes(t, "db1 db2 db3") {
		if pid == before[i] {
			t.Errorf("node %d has not restarted", i+1)
		}
	}
}

func (p production) testLateRollback(t *testing.T) {
	p.expectNoRestart(t, "db2 db3")

	// Like a release below the cluster's feature level, this program passes all checks, but exits when it starts.
	p.run(t, `mkdir old; cp bin/liana old/; printf '#!/bin/sh\n[ "$1" != start ]\n' >old/lianad`)
	const rolledBack = "runs its previous program and configuration again"
	p.reject(t, `liana deploy install prod --bin-dir old`, rolledBack)

	// If the command is killed while it waits for the node, the next one finishes the rollback.
	p.run(t, `cp prod/hosts/db1/* old/; chmod +x old/lianad
		tar -cC old . | ssh db1 'mkdir ~root/old && cd ~root/old && tar -x && sh install.sh apply'`)
	p.reject(t, `liana deploy install prod`, rolledBack)

	p.run(t, `for h in db1 db2 db3; do
		ssh $h cat /usr/local/bin/lianad | cmp - bin/lianad
		curl -fsS --cacert prod/ca.pem https://$h:7401/readyz
	done`)
}

func (p production) testNewAuthority(t *testing.T) {
	// A gateway with a stolen certificate is connected to all nodes.
	p.run(t, `cp prod/ca.pem prod/certs/db1.{pem,key} .
		echo 'cluster: {tls: {cert: db1.pem, key: db1.key, ca: ca.pem}}' >thief.yaml
		lianad start --config thief.yaml --roles gateway --peer-addr 10.0.0.254:7403 --join db1:7403 &>thief.log &
		echo $! >thief.pid`)
	const read = `env -u LIANA_CA liana edge count note:7 like --in --linearizable --addr 127.0.0.1:7400 --timeout 1s`
	p.waitFor(t, read)

	p.run(t, p.page.replaceAuthority)
	p.reject(t, read, "error: ")
	p.waitFor(t, `for h in db1 db2 db3; do
		ssh $h cat /var/log/services | grep 'rejected a peer connection.*10.0.0.254.*\(authority\|certificate\)'
	done`)
	p.run(t, `kill $(cat thief.pid); if cmp ca.pem prod/ca.pem; then exit 1; fi`)
}

func (p production) testLostDisk(t *testing.T) {
	p.expectNoRestart(t, "db1 db3")

	// A new file system belongs to root, and is not quite empty.
	p.run(t, `ssh db2 'systemctl kill -s KILL lianad; systemctl stop lianad'
		ssh db2 'rm -r /var/lib/liana && mkdir -p /var/lib/liana/lost+found'`)

	p.runUntilHealthy(t, p.page.replaceDisk)
	p.run(t, countsAllSent)
}

func (p production) testLostHost(t *testing.T) {
	p.expectNoRestart(t, "db1 db2")
	p.run(t, `kill -KILL $(cat db3.pid)`)

	// The first three hosts have names, so the new one gets an address.
	commands := strings.SplitAfter(strings.ReplaceAll(p.page.replaceHost, "db4", "10.0.0.4"), "\n")
	p.run(t, commands[0])

	// The deployment no longer lists db3, but the quorum still counts it.
	p.waitFor(t, `! ssh db3 true`)
	p.waitFor(t, `out=$(liana deploy install prod --bin-dir old --host-timeout 1ms 2>&1) && exit 1
		grep 'would keep only 1 of its 3 voters' <<<$out`)

	p.run(t, strings.Join(commands[1:], ""))
	p.run(t, `source prod/env; liana edge count note:7 like --in --linearizable --addr 10.0.0.4:7400`, `\b1\n`)
	p.run(t, `ssh db1 cat /etc/liana/join.env`, `--join db1:7403,db2:7403,10.0.0.4:7403\n`)
	p.run(t, p.page.like, `"likes":1\b`)
}

func (p production) testRotateKey(t *testing.T) {
	p.run(t, `cp prod/admin.key old.key`)
	p.run(t, p.page.rotateKey)
	p.waitFor(t, `grep API_KEY_INVALID <(liana status --key-file old.key 2>&1)`)

	// The next step loses all disks. Like a write, a revocation survives that only once it has been archived.
	p.waitFor(t, fmt.Sprintf(`end=$(liana status | sed -n 's/^backups .* to //p')
		test -n "$end" && test "$(date -d "$end" +%%s)" -ge %d`, time.Now().Unix()+1))
}

func (p production) testLostDisks(t *testing.T) {
	p.run(t, `for h in db1 db2 db4; do ssh $h 'systemctl kill -s KILL lianad; systemctl stop lianad'; done
		for h in db1 db2 db4; do ssh $h 'rm -r /var/lib/liana && systemctl start lianad'; done`)

	// An installation creates nothing. A failed scrape is the condition of LianaDown.
	install, restore, _ := strings.Cut(p.page.restore, "\n")
	p.run(t, install, `the nodes are empty`, `liana restore s3://backups/liana`)
	for _, host := range []string{"db1", "db2", "10.0.0.4"} {
		p.reject(t, scrape(host), "error: 503")
	}
	p.reject(t, `liana edge count note:7 like --in --key-file prod/app.key --timeout 1s`, "error: ")
	p.reject(t, `curl -fsS -m 1 -X PUT -H 'X-User: 42' 127.0.0.1:8080/notes/7/like`, "curl: ")

	p.runUntilHealthy(t, restore)
	p.reject(t, `liana status --key-file old.key`, "API_KEY_INVALID")
	p.run(t, countsAllSent)

	// The application has run since the first cluster was new, and still trusts the first authority.
	p.waitFor(t, `curl -fsS -H 'X-User: 42' '127.0.0.1:8080/feed?notes=7' | grep '"liked":true'`)
	p.run(t, `curl -fsS -X PUT -H 'X-User: 43' 127.0.0.1:8080/notes/7/like`, `"likes":2\b`)
}

func (p production) testBackupDirectory(t *testing.T) {
	p.run(t, `liana deploy update prod --backup-location /mnt/liana --backup-host db1`,
		"losing the node db1 also loses all backups")
	p.run(t, `liana deploy install prod db1`)
	p.run(t, `ssh db1 liana backup list /mnt/liana -o json`, `"verified": true`)
}
