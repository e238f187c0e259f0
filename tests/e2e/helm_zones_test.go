package e2e

import (
	"fmt"
	"strings"
	"testing"

	"github.com/lianadb/liana/server/testenv"
)

func TestHelmChartSpreadsReplicasAcrossZones(t *testing.T) {
	r := newHelmRelease(t, "zones.yaml")
	unlabeled := r.startStorage(0)
	unlabeled.wait()
	if log := unlabeled.stderr.String(); !strings.Contains(log, "cluster.require_zone is set") {
		t.Fatalf("a pod without a zone did not explain its exit:\n%s", log)
	}

	r.zones = map[string]string{}
	var pods []*kubePod
	for i, zone := range strings.Fields("a a b b c c") {
		r.zones[fmt.Sprint("liana-storage-", i)] = zone
		pods = append(pods, r.startStorage(i))
	}
	r.runInit("pre-install")
	slowPoll.UntilSuccess(t, "the replicas are spread over the zones", func() error {
		cluster := pods[0].awaitHealthy(len(pods), 0)
		zoneOf := map[string]string{}
		for _, n := range cluster.GetNodes() {
			zoneOf[n.GetId()] = n.GetZone()
		}
		for _, shard := range cluster.GetShards() {
			perZone := map[string]int{}
			for _, replica := range shard.GetReplicas() {
				perZone[zoneOf[replica.GetNode()]]++
			}
			for zone, n := range perZone {
				if 2*n >= len(shard.GetReplicas()) {
					return fmt.Errorf("shard %d cannot survive the loss of zone %q: %v", shard.GetId(), zone, perZone)
				}
			}
		}
		return nil
	})
}

const kubeNodeFormat = `---
apiVersion: v1
kind: Node
metadata: {name: node-%[1]d, labels: {kubernetes.io/hostname: node-%[1]d, topology.kubernetes.io/zone: %[2]s}}
status: {allocatable: {cpu: 64, memory: 256Gi, pods: 100}}
`

// checkZoneScheduling installs the chart on nodes that are mostly in one zone. If the pods only avoided each
// other's nodes, that zone would get at least four of the six.
func checkZoneScheduling(c *controlPlane, chart string) {
	c.t.Helper()
	objects := ""
	for i, zone := range strings.Fields("a a a a a a b c") {
		objects += fmt.Sprintf(kubeNodeFormat, i, zone) + fmt.Sprintf(kubeVolumeFormat, 100+i)
	}
	c.run("kubectl create -f " + testenv.WriteFile(c.t, "nodes.yaml", objects))
	c.start(testenv.Program(c.t, "kube-scheduler"),
		"--kubeconfig", c.kubeconfig, "--leader-elect=false", "--secure-port", "0")
	c.run("helm install zoned " + chart + " -n social -f " + chart + "/ci/zones.yaml " +
		"--set storage.volume.storageClassName=ssd,requireSeparateNodes=false")
	zones := kubeGet("pods", "storage", `.metadata.labels.topology\.kubernetes\.io/zone`)
	c.await(zones+" | xargs -n 1 | sort | xargs", "a a b b c c")
}

// checkSeparateNodes installs two storage pods that may run on only one node. The affinity that
// restricts them must not replace the chart's own rule.
func checkSeparateNodes(c *controlPlane, chart string) {
	c.t.Helper()
	c.run("helm install crowded " + chart + " -n social -f " + chart + "/ci/minimal.yaml " +
		"--set storage.replicas=2,storage.volume.storageClassName=ssd --set-json '" +
		`storage.affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms=` +
		`[{"matchFields": [{"key": "metadata.name", "operator": "In", "values": ["node-0"]}]}]'`)

	pods := "storage,app.kubernetes.io/instance=crowded"
	c.await(kubeGet("pods", pods, ".spec.nodeName"), "node-0")
	c.await(kubeGet("pods", pods, ".status.conditions[*].message")+" | grep -c anti-affinity", "1")
}
