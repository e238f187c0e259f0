package spring

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// productionPage holds the code blocks of docs/production.md. TestTranslationsMatch in cmd/arch checks that the
// Chinese page has the same ones.
type productionPage struct {
	setUp, startApp, like, addNode, renew, moveBackups, drill, upgrade string
}

func readProductionPage(t *testing.T) productionPage {
	text, err := os.ReadFile("../../../docs/production.md")
	must(t, err)

	var p productionPage
	fields := []*string{&p.setUp, &p.startApp, &p.like, &p.addNode, &p.renew, &p.moveBackups, &p.drill, &p.upgrade}
	blocks := regexp.MustCompile("(?ms)^```\\w*\n(.*?)^```$").FindAllSubmatch(text, -1)
	if len(blocks) != len(fields) {
		t.Fatalf("the page has %d code blocks, but the test runs %d", len(blocks), len(fields))
	}

	for i, block := range blocks {
		*fields[i] = string(block[1])
	}
	return p
}

func TestProductionTakesADozenCommands(t *testing.T) {
	// The reader must also clone the repository, enter it, and export the S3 credentials.
	const prerequisites = 3

	setUp := readProductionPage(t).setUp
	if strings.ContainsAny(setUp, ";&|<>(`") {
		t.Errorf("each line must be one command that edits no file:\n%s", setUp)
	}
	if n := prerequisites + strings.Count(setUp, "\n"); n > 12 {
		t.Errorf("got %d commands, want at most 12", n)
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
		t.Run("add a node", p.testAddNode) &&
		t.Run("renew", p.testRenew) &&
		t.Run("restore drill", p.testDrill) &&
		t.Run("upgrade", p.testUpgrade) &&
		t.Run("lost backup host", p.testLostBackupHost) &&
		t.Run("lost nodes", p.testLostNodes) &&
		t.Run("backup directory", p.testBackupDirectory)
}

// runUntilHealthy runs a block that ends with "liana status". It repeats that command, because a busy machine
// can degrade the cluster for a moment.
func (p production) runUntilHealthy(t *testing.T, block string, patterns ...string) {
	t.Helper()
	script, found := strings.CutSuffix(block, "liana status\n")
	if !found {
		t.Fatalf("the block does not end with the status:\n%s", block)
	}

	p.run(t, script, patterns...)
	p.waitFor(t, `liana status >status; grep 'health *healthy' status; grep 'backups *recoverable from' status`)
}

func (p production) testSetUp(t *testing.T) {
	p.runUntilHealthy(t, p.page.setUp)
	p.run(t, `liana backup list s3://backups/liana -o json`, `"verified": true`)

	// Each installation waits for the next report of the service, so this setting shortens the later steps.
	p.run(t, `sed -i 's/^FLAGS=/&--archive-interval 500ms/' prod/backup.env`)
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
	p.reject(t, `liana auth list --key-file prod/app.key`, "has the role write")
	p.run(t, `promtool check config prod/prometheus.yml
		printf 'Authorization: Bearer %s' "$(cat prod/metrics.key)" |
			curl -fsS --cacert prod/ca.pem -H @- https://db2:7401/metrics | grep ^liana_certificate`,
		`liana_certificate_expiry_timestamp_seconds.*node.pem`)
}

func (p production) testApplication(t *testing.T) {
	// The default time limits suit a web server, but not a test on a busy machine.
	p.run(t, "export LIANA_TIMEOUT=30s LIKES_FEEDTIMEOUT=30s\n"+p.page.startApp)
	p.waitFor(t, `curl -fsS 127.0.0.1:8080/actuator/health`)
	p.run(t, p.page.like, `"likes":1\b`)
	p.run(t, `curl -fsS -H 'X-User: 42' '127.0.0.1:8080/feed?notes=7'`, `"liked":true`)
}

// processes returns the process IDs of the first three nodes.
func (p production) processes(t *testing.T) []string {
	return strings.Fields(p.run(t, `for h in db1 db2 db3; do ssh $h systemctl show -P MainPID lianad; done`))
}

// expectNoRestart fails the test if one of the first three nodes restarts before the test ends.
func (p production) expectNoRestart(t *testing.T) {
	before := p.processes(t)
	t.Cleanup(func() {
		if after := p.processes(t); !slices.Equal(before, after) {
			t.Errorf("the processes of the nodes changed from %v to %v", before, after)
		}
	})
}

func (p production) testMistakes(t *testing.T) {
	p.expectNoRestart(t)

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

func (p production) testAddNode(t *testing.T) {
	p.expectNoRestart(t)

	// The first three hosts have names, so this one gets an address.
	p.run(t, strings.ReplaceAll(p.page.addNode, "db4", "10.0.0.4"))
	p.waitFor(t, `source prod/env; liana status`)
	p.run(t, `liana edge count note:7 like --in --linearizable --addr 10.0.0.4:7400`, `\b1\n`)
	p.run(t, `ssh db1 cat /etc/liana/lianad.env`, `--join db1:7403,db2:7403,db3:7403,10.0.0.4:7403\n`)
}

func (p production) testRenew(t *testing.T) {
	p.expectNoRestart(t)

	p.run(t, `cp -r prod/certs old-certs`)
	p.run(t, p.page.renew)
	p.waitFor(t, `for h in db1 db2 db3 10.0.0.4; do
		if cmp {prod/,old-}certs/$h.pem; then exit 1; fi
		curl -fsS --cacert prod/ca.pem -o /dev/null -w '%{certs}' https://$h:7401/readyz >served
		grep -F "$(sed -n 2p prod/certs/$h.pem)" served
	done`)
}

func (p production) testDrill(t *testing.T) {
	p.run(t, p.page.drill, `restoring the state of`, `(?m)^(note:7 +)?1$`, `liana ready .*data-dir=\S*drill`)
}

func (p production) testUpgrade(t *testing.T) {
	before := p.processes(t)
	p.run(t, `(
		for ((user = 100; ; user++)); do
			curl -fsS -X PUT -H "X-User: $user" 127.0.0.1:8080/notes/8/like >/dev/null 2>>failures || true
			if [ -e stop ]; then break; fi
			sleep 0.2
		done
		echo $((user - 99)) >sent
	) &`)

	p.runUntilHealthy(t, p.page.upgrade,
		`(?s)db1: restarting lianad.*db2: restarting lianad.*db3: restarting lianad.*db3: restarting liana-backup`)
	for i, pid := range p.processes(t) {
		if pid == before[i] {
			t.Errorf("node %d has not restarted", i+1)
		}
	}

	p.waitFor(t, `touch stop; test -s sent`)
	p.run(t, `cat failures`, `^$`)
	p.run(t, `liana edge count note:8 like --in --linearizable | grep -w "$(cat sent)$"`)
}

func (p production) testLostBackupHost(t *testing.T) {
	p.run(t, `kill -KILL $(cat db3.pid)`)
	p.run(t, p.page.moveBackups)
	p.run(t, p.page.like, `"likes":1\b`)
}

// testLostNodes follows "After losing all nodes" in docs/backup.md.
func (p production) testLostNodes(t *testing.T) {
	p.run(t, `for h in db1 db2 db4; do
			ssh $h 'systemctl stop "liana*" && rm -r /etc/liana /var/lib/liana'
		done
		liana backup list s3://backups/liana -o json | grep -Po '"name": "\K[^"]+' | sort | tail -n 1 >newest
		liana deploy update prod --hosts db1,db2,10.0.0.4
		liana deploy install prod
		source prod/env
		liana restore s3://backups/liana "$(cat newest)" --to-time latest --yes`)
	p.run(t, `liana edge count note:7 like --in --linearizable --key-file prod/app.key`, `\b1\n`)
}

func (p production) testBackupDirectory(t *testing.T) {
	p.run(t, `liana deploy update prod --backup-location /mnt/liana`, "losing the node db1 also loses all backups")
	p.run(t, `liana deploy install prod db1`)
	p.run(t, `ssh db1 liana backup list /mnt/liana -o json`, `"verified": true`)
}
