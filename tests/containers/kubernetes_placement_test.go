package containers

import (
	"fmt"
	"strings"
	"testing"
)

// Two namespaces stand in for the regions. The releases use no TLS, so their nodes check the Host header.
func TestKubernetesRunsAStandbyRegion(t *testing.T) {
	k := newKube(t)
	t.Cleanup(func() { k.run("kubectl delete namespace liana liana-east") })

	const install = "helm install liana deploy/helm --create-namespace -f deploy/helm/values-laptop.yaml " +
		"-f deploy/helm/ci/minimal.yaml --set image.tag=latest,requireZones=true "
	const east = "kubectl -n liana-east exec liana-storage-0 -- liana "
	k.appendFile("west.yaml", guideBlock(t, "region: west"))
	k.appendFile("posts.yaml", "vertices: [{name: user}, {name: post}]\nedges: [{name: like, from: user, to: post}]\n")
	k.run(install + "-n liana -f west.yaml")
	k.run(install + "-n liana-east --set region=east --set-file schema=posts.yaml")
	k.retry(east + "cluster init --if-not-exists")
	k.awaitHealthy()

	k.retry("k exec deployment/liana-gateway -- liana edge add user:1 like post:7")
	k.wantOutput(east+"edge count post:7 like --in --linearizable", "1")

	k.await(`cli cluster status -o json | tr -d ' "' | grep -oE '\b(primary_region|region|zone):\w+' | sort -u | xargs`,
		"primary_region:east region:east region:west zone:home")

	k.run(`for base in liana liana-storage liana-storage-0.liana-storage; do
  for name in "$base"{,.liana{,.svc{,.cluster.local}}}; do
    curl -fsS -o /dev/null -H "Host: $name:7401" "http://$base.liana.svc.cluster.local:7401/v1/schema"
  done
done`)
	k.wantFailure("curl -fsS -H 'Host: attacker.example' http://liana.liana.svc.cluster.local:7401/v1/schema", "421")
}

// nodeFormat describes a node without a kubelet. The scheduler assigns pods to it, but they never run.
const nodeFormat = `---
apiVersion: v1
kind: Node
metadata:
  name: node-%[1]d
  labels: {kubernetes.io/hostname: node-%[1]d, topology.kubernetes.io/zone: %[2]s, kubelet: none}
status: {allocatable: {cpu: 64, memory: 256Gi, pods: 100}}
`

func TestKubernetesSpreadsPods(t *testing.T) {
	k := newKube(t)
	t.Cleanup(func() {
		k.run("kubectl delete -f nodes.yaml; k delete statefulsets,deployments,pods --all --force")
		k.deleteRelease()
	})

	// If the pods only avoided each other's nodes, the first zone would get at least four of the six.
	for i, zone := range strings.Fields("a a a a a a b c") {
		k.appendFile("nodes.yaml", fmt.Sprintf(nodeFormat, i, zone))
	}
	k.run(`kubectl create -f nodes.yaml
helm install zoned deploy/helm -n liana --create-namespace -f deploy/helm/ci/zones.yaml \
  --set storage.nodeSelector.kubelet=none,requireSeparateNodes=false`)
	k.await(`field pods storage '.metadata.labels.topology\.kubernetes\.io/zone' | xargs -n 1 | sort | xargs`,
		"a a b b c c")

	// An affinity that allows only one node must not replace the chart's own rule.
	k.run("helm install crowded deploy/helm -n liana -f deploy/helm/ci/minimal.yaml --set storage.replicas=2 " +
		"--set-json 'storage.affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms=" +
		`[{"matchFields": [{"key": "metadata.name", "operator": "In", "values": ["node-0"]}]}]'`)
	const crowded = "field pods storage,app.kubernetes.io/instance=crowded "
	k.await(crowded+".spec.nodeName", "node-0")
	k.await(crowded+"'.status.conditions[*].message' | grep -c anti-affinity", "1")
}
