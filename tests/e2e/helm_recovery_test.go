package e2e

import (
	"net/http"
	"strings"
	"syscall"
	"testing"

	pb "github.com/lianadb/liana/proto/liana/v1"
)

// After the loss of all volumes, the pods wait, and the restore Job brings the data back.
func TestHelmChartRestoresAfterLosingAllVolumes(t *testing.T) {
	r, _ := newFullRelease(t)
	storage, gateway := []*kubePod{r.startStorage(0), r.startStorage(1), r.startStorage(2)}, r.startGateway(0)
	r.runInit("pre-install")
	r.routeService(gateway)
	gateway.retryCLI("edge", "add", "user:1", "like", "post:7")

	gateway.createKey("admin")
	r.secrets["backup"] = map[string]string{"key": gateway.createKey("backup")}
	template := r.objects["Deployment/liana-backup"].Spec.Template
	service, args := r.newContainer("backup", template, template.Spec.Containers[0])
	service.retryCLI(append(args, "--once")...)

	restore := r.render("Job/liana-restore-", "restore.enabled=true")
	if _, err := r.runJob(restore); err == nil || !strings.Contains(err.Error(), "CLUSTER_EXISTS") {
		t.Fatalf("got %v, want the refusal to restore into a cluster", err)
	}

	for _, p := range storage {
		p.kill()
		r.deleteVolume(p)
	}
	storage = []*kubePod{r.startStorage(0), r.startStorage(1), r.startStorage(2)}
	r.awaitWaiting(storage...)
	r.awaitProbes(http.StatusServiceUnavailable, gateway)

	if _, err := r.runJob(restore); err != nil {
		t.Fatal(err)
	}
	r.awaitProbes(http.StatusOK, storage...)
	gateway.wantExit(exitFailed, "belongs to another cluster")
	r.startGateway(0).wantOneLike("post:7")
}

// The first pod is promoted after the second has lost its volume and the third has stopped. The third then
// exits at every start, and lianad recover reads its volume from another pod.
func TestHelmChartRecoversFromLossOfQuorum(t *testing.T) {
	r, _ := newFullRelease(t)
	storage := []*kubePod{r.startStorage(0), r.startStorage(1), r.startStorage(2)}
	r.runInit("pre-install")
	storage[0].retryCLI("edge", "add", "user:1", "like", "post:7")
	cluster := storage[0].awaitHealthy(3, 0)
	storage[0].wantOneLike("post:7")

	storage[0].kill()
	storage[1].retryCLI("edge", "add", "user:42", "like", "post:7")
	storage[1].kill()
	storage[2].signal(syscall.SIGTERM)
	storage[2].wait()
	r.deleteVolume(storage[1])
	storage[0], storage[1] = r.startStorage(0), r.startStorage(1)
	r.awaitWaiting(storage[1])

	lost := storage[1].nodeID(cluster) + "," + storage[2].nodeID(cluster)
	storage[0].retryCLI("cluster", "promote", "--lost", lost, "--yes")
	r.startStorage(2).wantExit(exitFailed, "the cluster was recovered without this node")

	pod := r.render("Pod/liana-recover", "recover.pod=liana-storage-2")
	template := podTemplate{Metadata: pod.Metadata}
	template.Spec.Volumes = pod.Spec.Volumes
	c, args := r.newContainer(pod.Metadata.Name, template, pod.Spec.Containers[0])
	// The pod listens on the default addresses, which the tests cannot share.
	idle := c.startLianad(append(args, "--grpc-addr=127.0.0.1:7400", "--http-addr=127.0.0.1:7401",
		"--resp-addr=127.0.0.1:7402", "--peer-addr=127.0.0.1:7403"))
	r.awaitStatus(c.localize("http://127.0.0.1:7401/healthz"), "", http.StatusOK)

	export := c.startLianad([]string{"recover", "changes", "--config", "/etc/liana/config/recover.yaml"})
	export.wantExit(exitOK)
	var events string
	for len(export.lines) > 0 {
		events += <-export.lines
	}
	if !strings.Contains(events, "user:42") {
		t.Errorf("the lost like is not among the events: %s", events)
	}
	idle.signal(syscall.SIGTERM)
	idle.wantExit(exitOK)

	r.deleteVolume(storage[2])
	storage[2] = r.startStorage(2)
	r.awaitProbes(http.StatusOK, storage...)
	storage[2].wantOneLike("post:7")
}

// The chart allows a scale-down if the termination message of a pod says that its node was removed.
// Kubernetes takes that message from the last 2048 bytes of the log.
func TestHelmChartRecognizesARemovedNode(t *testing.T) {
	r := newHelmRelease(t, "minimal.yaml", "--set", "storage.replicas=2")
	first, last := r.startStorage(0), r.startStorage(1)
	r.runInit("pre-install")
	id := last.nodeID(first.awaitHealthy(2, 0))
	first.retryCLI("cluster", "drain", id)
	first.retryCLI("cluster", "remove-node", id)

	wantMessage := func(p *kubePod) {
		p.wantExit(exitFailed)
		log := p.stderr.String()
		if !strings.Contains(log[max(0, len(log)-2048):], removedMessage) {
			t.Errorf("the log does not end with %q", removedMessage)
		}
	}
	wantMessage(last)
	wantMessage(r.startStorage(1))
}

// nodeID returns the ID that the node of a storage pod has in the given cluster.
func (p *kubePod) nodeID(cluster *pb.GetClusterResponse) string {
	p.t.Helper()
	addr := p.localize(p.pod + ".liana-storage.social.svc.cluster.local:7403")
	for _, n := range cluster.GetNodes() {
		if n.GetPeerAddr() == addr {
			return n.GetId()
		}
	}
	p.t.Fatalf("%s is not a node of %v", p.pod, cluster)
	return ""
}
