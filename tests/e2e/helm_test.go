package e2e

import (
	"crypto/x509"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"syscall"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"

	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/peer"
	"github.com/lianadb/liana/server/testenv/clustertest"
	"github.com/lianadb/liana/server/testenv/redistest"
	"github.com/lianadb/liana/server/testenv/s3test"
)

// newFullRelease renders ci/full.yaml and provides the Secrets and servers that the file refers to.
func newFullRelease(t *testing.T) (*helmRelease, *redistest.Server) {
	t.Helper()
	r := newHelmRelease(t, "full.yaml")
	read := func(ca *testCA, name string) string {
		b, err := os.ReadFile(ca.file(name))
		if err != nil {
			t.Fatal(err)
		}
		return string(b)
	}
	tlsSecret := func(ca *testCA, names ...string) map[string]string {
		ca.issue("tls", &x509.Certificate{DNSNames: names})
		return map[string]string{
			"tls.crt": read(ca, "tls.pem"), "tls.key": read(ca, "tls.key"), "ca.crt": read(ca, "ca.pem"),
		}
	}
	clientCA, secured := newTestCA(t), newSecuredRedis(t)
	r.secrets = map[string]map[string]string{
		"client-tls":  tlsSecret(clientCA, "liana.social.svc", "localhost"),
		"peer-tls":    tlsSecret(newTestCA(t), peer.CertificateName),
		"admin":       {"key": strings.Repeat("secret", 6)},
		"redis":       {"password": redisSecret, "ca.crt": read(secured.ca, "ca.pem")},
		"s3":          {"AWS_ACCESS_KEY_ID": s3test.AccessKey, "AWS_SECRET_ACCESS_KEY": s3test.SecretKey},
		"environment": {"EXAMPLE": "1"},
	}
	transport := r.client.Transport.(*http.Transport)
	transport.TLSClientConfig = clientCA.clientConfig("tls")
	transport.TLSClientConfig.ServerName = r.objects["ServiceMonitor/liana"].Spec.Endpoints[0].TLSConfig.ServerName

	redis := secured.start(cacheACL, nil, "tls-auth-clients no")
	r.external["redis.example.com:6379"] = redis.Addr
	r.external["s3.example.com:9000"] = s3test.Start(t).EndpointURL().Host
	return r, redis
}

// awaitHealthy waits until `liana cluster status` in the pod succeeds and lists exactly the given
// numbers of members and removed nodes.
func (p *kubePod) awaitHealthy(nodes, removed int) *pb.GetClusterResponse {
	p.t.Helper()
	status := &pb.GetClusterResponse{}
	slowPoll.UntilSuccess(p.t, "the cluster is healthy", func() error {
		out, err := p.runCLI("cluster", "status", "-o", "json")
		if err == nil {
			err = protojson.Unmarshal([]byte(out), status)
		}
		members := slices.DeleteFunc(slices.Clone(status.GetNodes()),
			func(n *pb.ClusterNode) bool { return n.GetState() == "removed" })
		hasAllNodes := len(members) == nodes && len(status.GetNodes()) == nodes+removed
		if err == nil && (!hasAllNodes || !clustertest.IsStable(status)) {
			err = fmt.Errorf("want a stable cluster of %d nodes and %d removed ones: %s", nodes, removed, out)
		}
		return err
	})
	return status
}

func (p *kubePod) kill() {
	p.t.Helper()
	p.signal(syscall.SIGKILL)
	p.wait()
}

// createKey returns the secret of a new API key. Each attempt uses another name, because a failed
// attempt may have created its key.
func (p *kubePod) createKey(role string) (secret string) {
	p.t.Helper()
	attempt := 0
	slowPoll.UntilSuccess(p.t, "the key is created", func() (err error) {
		attempt++
		secret, err = p.runCLI("key", "create", fmt.Sprint(role, "-", attempt), "--role", role)
		return err
	})
	return strings.TrimSpace(secret)
}

func (p *kubePod) wantOneLike(vertex string) {
	p.t.Helper()
	if out := p.retryCLI("edge", "count", vertex, "like", "--in", "--linearizable"); strings.TrimSpace(out) != "1" {
		p.t.Errorf("%s counts %q likes, want 1", p.pod, out)
	}
}

func TestHelmChartRunsACluster(t *testing.T) {
	r, redis := newFullRelease(t)

	// The pods are live but not ready until the Job has created the cluster.
	storage := []*kubePod{r.startStorage(0), r.startStorage(1), r.startStorage(2)}
	gateways := []*kubePod{r.startGateway(0), r.startGateway(1), r.startGateway(2)}
	r.awaitProbes(http.StatusServiceUnavailable, slices.Concat(storage, gateways)...)
	r.runInit("pre-install")
	r.runInit("pre-install") // Kubernetes may run a Job twice.
	r.awaitProbes(http.StatusOK, slices.Concat(storage, gateways)...)
	gateway := gateways[0]
	r.routeService(gateway)
	if headless := r.objects["Service/liana-gateway"]; headless.Spec.ClusterIP != "None" ||
		!r.selects(headless, gateway.template.Metadata) || r.selects(headless, storage[0].template.Metadata) {
		t.Errorf("the headless Service does not resolve to the gateways: %+v", headless)
	}

	// The schema, the API keys and the sink from the additional configuration are in effect.
	gateway.retryCLI("edge", "add", "user:1", "like", "post:7")
	schemaURL := "https://" + gateway.addr("http") + "/v1/schema"
	r.awaitStatus(schemaURL, "", http.StatusUnauthorized)
	r.awaitStatus(schemaURL, r.secrets["admin"]["key"], http.StatusOK)
	client := redis.NewClient()
	defer client.Close()
	poll.Until(t, "the sink has written to Redis", func() bool {
		return len(client.Keys(t.Context(), "liana:changes:*").Val()) > 0
	})
	poll.Until(t, "the cache has written to Redis", func() bool {
		return len(client.Keys(t.Context(), "l3{*").Val()) > 0
	})

	gateway.createKey("admin") // The first key must have this role.
	r.secrets["backup"] = map[string]string{"key": gateway.createKey("backup")}
	checkBackupService(r)
	checkServiceMonitor(r, map[string]*kubePod{"Service/liana": gateway, "Service/liana-storage": storage[0]})

	// One gateway is scaled down, one is killed, and one stops responding for a while.
	storage[1].awaitHealthy(6, 0)
	gateways[1].signal(syscall.SIGTERM)
	gateways[1].wantExit(exitOK)
	gateways[2].kill()
	gateway.pause()
	storage[1].awaitHealthy(3, 0) // The gateways leave no entries behind.
	gateway.signal(syscall.SIGCONT)
	before := storage[1].awaitHealthy(4, 0)

	// The first pod loses its volume while the others are down.
	for _, p := range storage {
		p.kill()
	}
	r.deleteVolume(storage[0])
	storage[0] = r.startStorage(0)
	r.awaitWaiting(storage[0])
	r.awaitProbes(http.StatusServiceUnavailable, gateway)
	storage[1], storage[2] = r.startStorage(1), r.startStorage(2)
	checkReadyOnlyAfterRebuild(r, storage[0])
	r.awaitProbes(http.StatusOK, storage...)
	if after := storage[0].awaitHealthy(4, 1); after.GetClusterId() != before.GetClusterId() {
		t.Errorf("got %v, want cluster %s", after, before.GetClusterId())
	}
	storage[0].wantOneLike("post:7")
	gateway.wantOneLike("post:7")
}

// awaitWaiting waits until the pods report that they have no cluster. They must be live, unready and empty.
// Their scrapes must fail, because that fires the alert LianaDown.
func (r *helmRelease) awaitWaiting(pods ...*kubePod) {
	r.t.Helper()
	for _, p := range pods {
		r.awaitProbes(http.StatusServiceUnavailable, p)

		scheme := strings.ToLower(p.template.Spec.Containers[0].ReadinessProbe.HTTPGet.Scheme)
		poll.Until(r.t, "the empty pod waits for a cluster", func() bool {
			body := r.awaitStatus(scheme+"://"+p.addr("http")+"/metrics", r.secrets["admin"]["key"],
				http.StatusServiceUnavailable)
			return strings.Contains(string(body), "liana cluster init")
		})

		if _, err := os.Stat(p.localize("/data/liana/LIANA")); err == nil {
			r.t.Fatalf("%s created an identity", p.pod)
		}
	}
}

// checkReadyOnlyAfterRebuild waits until a pod with an empty volume passes its readiness probe. The
// cluster must be able to lose another pod at that moment.
func checkReadyOnlyAfterRebuild(r *helmRelease, p *kubePod) {
	r.t.Helper()
	r.awaitProbes(http.StatusOK, p)
	status := &pb.GetClusterResponse{}
	if err := protojson.Unmarshal([]byte(p.clusterStatus()), status); err != nil {
		r.t.Fatal(err)
	}
	addr := p.localize(p.pod + ".liana-storage.social.svc.cluster.local:7403")
	i := slices.IndexFunc(status.GetNodes(), func(n *pb.ClusterNode) bool {
		return n.GetPeerAddr() == addr && n.GetState() == "active"
	})
	for _, s := range status.GetShards() {
		// The voters of a shard are unknown during an election.
		if s.GetLeader() != "" && !slices.ContainsFunc(s.GetReplicas(), func(replica *pb.ClusterReplica) bool {
			return i >= 0 && replica.GetNode() == status.GetNodes()[i].GetId() && replica.GetVoter()
		}) {
			r.t.Fatalf("%s is ready, but is not a voter of shard %d: %v", p.pod, s.GetId(), status)
		}
	}
}

// clusterStatus returns the output of `liana cluster status` as JSON, even if the cluster is not healthy.
func (p *kubePod) clusterStatus() (out string) {
	p.t.Helper()
	slowPoll.UntilSuccess(p.t, "the cluster status", func() (err error) {
		if out, err = p.runCLI("cluster", "status", "-o", "json"); out != "" {
			return nil
		}
		return err
	})
	return out
}

// checkBackupService runs the container of the backup service. It must create a backup, and prune it once
// there is a newer one.
func checkBackupService(r *helmRelease) {
	r.t.Helper()
	const location = "s3://backups/liana"
	template := r.objects["Deployment/liana-backup"].Spec.Template
	spec := template.Spec.Containers[0]
	if spec.Command[0] != "/bin/liana" {
		r.t.Fatalf("the backup service runs %q", spec.Command)
	}
	service, args := r.newContainer("backup", template, spec)
	args = append(args, "--once")
	service.retryCLI(args...)
	service.retryCLI("backup", "verify", location)
	service.retryCLI("backup", "create", location)
	slowPoll.UntilSuccess(r.t, "the backup is listed", func() error {
		service.retryCLI(args...)
		if list := service.retryCLI("backup", "list", location); strings.Count(list, "\n") != 2 {
			return fmt.Errorf("want a heading and one backup, got:\n%s", list)
		}
		return nil
	})
	service.retryCLI("backup", "retire") // The cluster would otherwise become degraded.
}

// checkServiceMonitor scrapes one pod of each Service as the ServiceMonitor specifies.
func checkServiceMonitor(r *helmRelease, pods map[string]*kubePod) {
	r.t.Helper()
	r.secrets["metrics"] = map[string]string{"key": pods["Service/liana"].createKey("read")}
	monitor := r.objects["ServiceMonitor/liana"]
	endpoint := monitor.Spec.Endpoints[0]
	for name, p := range pods {
		service := r.objects[name]
		i := slices.IndexFunc(service.Spec.Ports, func(port kubePort) bool { return port.Name == endpoint.Port })
		if i < 0 || !r.selects(monitor, service.Metadata) {
			r.t.Fatalf("the ServiceMonitor does not scrape %s", name)
		}
		url, ref := endpoint.Scheme+"://"+p.addr(service.Spec.Ports[i].TargetPort)+endpoint.Path,
			endpoint.Authorization.Credentials
		body := r.awaitStatus(url, r.secret(ref.Name)[ref.Key], http.StatusOK)
		if !strings.Contains(string(body), "liana_ready") {
			r.t.Errorf("%s returned no metrics: %s", url, body)
		}
	}
}

// A single storage pod waits after it has lost its volume, also after a rollback. If the operator creates a new
// cluster, a gateway of the old one must exit, so that it is restarted.
func TestHelmChartRunsOneStoragePod(t *testing.T) {
	r := newHelmRelease(t, "minimal.yaml")
	storage, gateway := r.startStorage(0), r.startGateway(0)
	r.runInit("pre-install")
	r.awaitProbes(http.StatusOK, storage, gateway)
	gateway.retryCLI("edge", "add", "user:1", "like", "note:7")
	storage.wantOneLike("note:7")

	storage.kill()
	r.deleteVolume(storage)
	storage = r.startStorage(0)
	r.runInit("pre-rollback")
	r.awaitWaiting(storage)

	storage.retryCLI("cluster", "init")
	gateway.wantExit(exitFailed, "belongs to another cluster")
}

func TestHelmChartCreatesAClusterOnlyAtTheFirstInstallation(t *testing.T) {
	connected := chartWithEmptyNamespace(t)
	for _, c := range []struct {
		name, chart, values, flag string
		wantJob                   bool
	}{
		{"installation", connected, "full.yaml", "--set=init=true", true},
		{"installation for a restore", connected, "full.yaml", "--set=init=false", false},
		{"standby", connected, "standby.yaml", "--set=init=true", false},
		{"upgrade", connected, "full.yaml", "--is-upgrade", false},
		{"helm template", filepath.Join(deployDir, "helm"), "full.yaml", "--set=init=true", false},
	} {
		objects, err := renderChart(t, c.chart, c.values, c.flag)
		if _, hasJob := objects["Job/liana-init"]; err != nil || hasJob != c.wantJob {
			t.Errorf("%s: got an init Job: %t, %v; want %t", c.name, hasJob, err, c.wantJob)
		}
	}

	_, err := renderChart(t, connected, "full.yaml", "--set=restore.enabled=true")
	if err == nil || !strings.Contains(err.Error(), "only for helm template") {
		t.Errorf("got %v, want the refusal of a restore as a part of the release", err)
	}
}

// The DNS server and a client may each cache the addresses of the gateways for 30 seconds.
func TestHelmChartKeepsOldGatewaysUntilDNSHasTheNewOnes(t *testing.T) {
	objects, err := helmTemplate(t, "full.yaml")
	if got := objects["Deployment/liana-gateway"].Spec.MinReadySeconds; err != nil || got < 60 {
		t.Errorf("got minReadySeconds %d, %v; want at least 60", got, err)
	}
}

func TestHelmChartRestartsPodsOnlyForTheirOwnSettings(t *testing.T) {
	storagePods := func(set string) podTemplate {
		objects, err := helmTemplate(t, "full.yaml", "--set", set)
		if err != nil {
			t.Fatal(err)
		}
		return objects["StatefulSet/liana-storage"].Spec.Template
	}
	before := storagePods("storage.replicas=3")
	if !reflect.DeepEqual(before, storagePods("storage.replicas=5,gateway.replicas=9,gateway.config.log_level=debug")) {
		t.Error("scaling or a gateway setting restarts the storage pods")
	}
	if reflect.DeepEqual(before, storagePods("config.log_level=debug")) {
		t.Error("a new configuration does not restart the storage pods")
	}
	if args := before.Spec.Containers[0].Args; !slices.Contains(args, "--memory=512MiB") {
		t.Errorf("got %q, want half of 1Gi as --memory", args)
	}
}

func TestHelmChartRejectsInvalidValues(t *testing.T) {
	for set, want := range map[string]string{
		"storage.replica=3":              "replica",
		"storage.memory=4G":              "memory",
		"storage.replicas=2":             "must be at least replication (3)",
		"gateway.memory=256Mi":           "at least 256 MiB",
		"tls.peerSecret=":                "set insecure=true",
		"config.cluster.join=a":          "config.cluster.join is set by the chart",
		"config.cluster.await_init=1":    "use the value init",
		"storage.config.memory=1GiB":     "use the value storage.memory",
		"backup.location=":               "backup.location is required",
		"backup.keySecret.name=":         "backup role",
		"backup.retain=7d":               "retain",
		"serviceMonitor.keySecret.name=": "metrics role",
	} {
		if _, err := helmTemplate(t, "full.yaml", "--set", set); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want an error with %q", set, err, want)
		}
	}
}
