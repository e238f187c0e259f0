package e2e

import (
	"crypto/x509"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"testing"

	"github.com/lianadb/liana/kv/kvtest/testscale"
	"github.com/lianadb/liana/server/testenv"
	"github.com/lianadb/liana/server/testenv/freeport"
)

// controlPlane is etcd, a Kubernetes API server and its controllers. There is no kubelet, so pods are
// created but do not run, and the test reports their status.
type controlPlane struct {
	t          *testing.T
	env        []string // of kubectl and helm
	kubeconfig string
}

func startControlPlane(t *testing.T) *controlPlane {
	t.Helper()
	for _, name := range []string{"etcd", "kube-apiserver", "kube-controller-manager", "kubectl", "helm"} {
		testenv.Program(t, name)
	}
	ca, dir := newTestCA(t), t.TempDir()
	ca.issue("server", &x509.Certificate{IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}})
	etcd, etcdPeer, port := "http://"+freeport.Addr(), "http://"+freeport.Addr(), freeport.Port()
	kubeconfig := testenv.WriteFile(t, "kubeconfig", fmt.Sprintf(`
apiVersion: v1
kind: Config
clusters: [{name: test, cluster: {server: "https://127.0.0.1:%d", certificate-authority: %q}}]
users: [{name: test, user: {token: secret}}]
contexts: [{name: test, context: {cluster: test, user: test}}]
current-context: test
`, port, ca.file("ca.pem")))
	c := &controlPlane{t: t, kubeconfig: kubeconfig, env: append(os.Environ(), "KUBECONFIG="+kubeconfig, "HOME="+dir)}
	c.start("etcd", "--data-dir", filepath.Join(dir, "etcd"), "--unsafe-no-fsync",
		"--listen-client-urls", etcd, "--advertise-client-urls", etcd, "--listen-peer-urls", etcdPeer)
	c.start("kube-apiserver", "--etcd-servers", etcd, "--bind-address", "127.0.0.1", "--secure-port", fmt.Sprint(port),
		"--advertise-address", "127.0.0.1", "--endpoint-reconciler-type", "none",
		"--service-cluster-ip-range", "10.96.0.0/24", "--feature-gates", "PodTopologyLabelsAdmission=true",
		"--disable-admission-plugins", "TaintNodesByCondition", // No kubelet reports that a node is ready.
		"--tls-cert-file", ca.file("server.pem"), "--tls-private-key-file", ca.file("server.key"),
		"--token-auth-file", testenv.WriteFile(t, "tokens.csv", "secret,test,test,system:masters\n"),
		"--authorization-mode", "RBAC", "--service-account-issuer", "https://kubernetes.default.svc",
		"--service-account-key-file", ca.file("server.pem"),
		"--service-account-signing-key-file", ca.file("server.key"))
	c.await("kubectl get --raw /readyz", "ok")
	c.start("kube-controller-manager", "--kubeconfig", kubeconfig, "--leader-elect=false", "--secure-port", "0",
		"--controllers", "statefulset,deployment,replicaset,job,garbagecollector,persistentvolume-binder,disruption",
		"--flex-volume-plugin-dir", filepath.Join(dir, "plugins"))
	return c
}

func (c *controlPlane) start(program string, args ...string) {
	c.t.Helper()
	testenv.StartProcess(c.t, exec.Command(program, args...))
}

// try runs a shell script and returns its standard output. The error includes the standard error.
func (c *controlPlane) try(script string) (string, error) {
	var stderr strings.Builder
	cmd := exec.CommandContext(testCtx(c.t), "sh", "-ec", script)
	cmd.Env, cmd.Stderr = c.env, &stderr
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("%w\n%s", err, &stderr)
	}
	return strings.TrimSpace(string(out)), err
}

func (c *controlPlane) run(script string) string {
	c.t.Helper()
	out, err := c.try(script)
	if err != nil {
		c.t.Fatalf("%s: %v", script, err)
	}
	return out
}

// await repeats a script until it prints want.
func (c *controlPlane) await(script, want string) {
	c.t.Helper()
	slowPoll.UntilSuccess(c.t, "the expected output", func() error {
		if out, err := c.try(script); err != nil || out != want {
			return fmt.Errorf("%s: got %q, %v; want %q", script, out, err, want)
		}
		return nil
	})
}

// kubeGet returns a command that prints one field of the objects of a component of the release.
func kubeGet(kind, component, field string) string {
	return fmt.Sprintf("kubectl -n social get %s -l app.kubernetes.io/component=%s -o jsonpath='{.items[*]%s}'",
		kind, component, field)
}

// setReady reports that a storage pod has passed its readiness probe.
func (c *controlPlane) setReady(ordinal int) {
	c.t.Helper()
	c.setStatus(fmt.Sprint("liana-storage-", ordinal), "Running", "True")
}

// setStatus reports the phase of a pod and the status of its condition Ready. The time of the change is
// long ago, so that minReadySeconds has passed too.
func (c *controlPlane) setStatus(pod, phase, ready string) {
	c.t.Helper()
	c.run(fmt.Sprintf(`kubectl -n social patch pod %s --subresource status -p '{"status": {"phase": %q,
		"conditions": [{"type": "Ready", "status": %q, "lastTransitionTime": "2020-01-01T00:00:00Z"}]}}'`,
		pod, phase, ready))
}

// wantRefusal runs a script that must fail with an error that contains want, and returns the error.
func (c *controlPlane) wantRefusal(script, want string) error {
	c.t.Helper()
	_, err := c.try(script)
	if err == nil || !strings.Contains(err.Error(), want) {
		c.t.Fatalf("%s: got %v, want an error with %q", script, err, want)
	}
	return err
}

// kubePrerequisites holds the objects that ci/full.yaml needs for its pods to be created. The namespace
// admits only pods that meet the strictest Pod Security Standard.
const kubePrerequisites = `
apiVersion: v1
kind: Namespace
metadata: {name: social, labels: {pod-security.kubernetes.io/enforce: restricted}}
---
{apiVersion: v1, kind: ServiceAccount, metadata: {name: default, namespace: social}}
---
{apiVersion: v1, kind: ServiceAccount, metadata: {name: liana, namespace: social}}
---
{apiVersion: scheduling.k8s.io/v1, kind: PriorityClass, metadata: {name: high}, value: 1000}
---
apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: ssd}
provisioner: kubernetes.io/no-provisioner
allowVolumeExpansion: true
`

const kubeVolumeFormat = `---
apiVersion: v1
kind: PersistentVolume
metadata: {name: disk-%d}
spec: {storageClassName: ssd, capacity: {storage: 100Gi}, accessModes: [ReadWriteOnce], hostPath: {path: /unused}}
`

func TestHelmChartOnAPIServer(t *testing.T) {
	testscale.RequireLong(t, "the test starts a Kubernetes control plane")
	c := startControlPlane(t)
	objects := kubePrerequisites
	for i := range 4 {
		objects += fmt.Sprintf(kubeVolumeFormat, i)
	}
	c.run("kubectl apply -f " + testenv.WriteFile(t, "objects.yaml", objects))
	chart := filepath.Join(deployDir, "helm")
	upgrade := "helm upgrade liana " + chart + " -n social --reuse-values "

	// The ServiceMonitor is left out, because its type belongs to the Prometheus Operator.
	release := "liana " + chart + " -n social -f " + chart + "/ci/full.yaml --set serviceMonitor.enabled=false "
	checkInstallation(c, release)
	checkRollback(c, upgrade)
	checkManualObjects(c, release)
	checkVolumeChanges(c, upgrade)
	checkRollout(c, upgrade)
	checkChangeWhilePodIsDown(c, upgrade)

	// A new pod gets a volume of the new size, and the running pods stay.
	pods := c.run(kubeGet("pods", "storage", ".metadata.uid"))
	c.run(upgrade + "--set storage.replicas=4,gateway.replicas=3")
	c.await(kubeGet("pvc", "storage", ".spec.resources.requests.storage"), "1Ti 1Ti 1Ti 1Ti")
	c.await(kubeGet("pods", "gateway", ".status.phase")+" | xargs -n 1 | sort | xargs", "Pending Pending Running")
	if now := c.run(kubeGet("pods", "storage", ".metadata.uid")); !strings.HasPrefix(now, pods) {
		t.Errorf("scaling replaced pods: got %s, had %s", now, pods)
	}

	checkScaleDown(c, upgrade)

	c.run("helm uninstall liana -n social")
	c.await(kubeGet("pods", "storage", ".metadata.name"), "")
	c.await(kubeGet("pvc", "storage", ".metadata.name")+" | wc -w | tr -d ' '", "4")

	// The claims show that this is not the first installation.
	c.run("helm install " + release)
	c.await(initJobs, "")
	c.run("helm uninstall liana -n social")
	c.await(kubeGet("pods", "storage", ".metadata.name"), "")

	checkZoneScheduling(c, chart)
	checkSeparateNodes(c, chart)
}

const (
	initJobs   = "kubectl -n social get job liana-init --ignore-not-found -o name"
	isRollback = "kubectl -n social get configmap liana-init -o jsonpath='{.data.is-rollback}'"
)

// checkInstallation installs the chart. The init Job must start while Helm waits for the pods to be ready.
func checkInstallation(c *controlPlane, release string) {
	c.t.Helper()
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() {
		if _, err := c.try("helm install " + release + "--wait"); err != nil {
			c.t.Errorf("helm install: %v", err)
		}
	})

	c.await(kubeGet("pods", "storage", ".metadata.name"), "liana-storage-0 liana-storage-1 liana-storage-2")
	c.await(kubeGet("pvc", "storage", ".status.phase"), "Bound Bound Bound")
	c.await(kubeGet("pods", "gateway", ".status.phase"), "Pending Pending")
	c.await(kubeGet("pods", "backup", ".status.phase"), "Pending")
	c.await(kubeGet("pods", "init", ".status.phase"), "Pending")
	c.await("kubectl -n social get service liana-gateway -o jsonpath='{.spec.clusterIP}'", "None")
	c.await(isRollback, "false")

	c.setStatus(c.run(kubeGet("pods", "init", ".metadata.name")), "Succeeded", "False")
	for _, component := range []string{"storage", "gateway", "backup"} {
		for pod := range strings.FieldsSeq(c.run(kubeGet("pods", component, ".metadata.name"))) {
			c.setStatus(pod, "Running", "True")
		}
	}
}

// checkRollback returns to the first revision, whose Job must then know that it may not create a cluster.
func checkRollback(c *controlPlane, upgrade string) {
	c.t.Helper()
	c.run(upgrade)
	c.await(initJobs, "")

	c.run("helm rollback liana 1 -n social")
	c.await(initJobs, "job.batch/liana-init")
	c.await(isRollback, "true")
}

// checkManualObjects creates the restore Job and the pod for lianad recover, which a release must not contain.
func checkManualObjects(c *controlPlane, release string) {
	c.t.Helper()
	for component, set := range map[string]string{
		"restore": "restore.enabled=true", "recover": "recover.pod=liana-storage-1",
	} {
		c.wantRefusal("helm upgrade "+release+"--set "+set, "only for helm template")
		c.run(fmt.Sprintf("helm template %s -s templates/%s.yaml --set %s | kubectl create -f -",
			release, component, set))
		c.await(kubeGet("pods", component, ".status.phase"), "Pending")
	}
	c.wantRefusal("helm template "+release+"--set restore.enabled=true -s templates/restore.yaml | kubectl apply -f -",
		"cannot use generate name")
}

// checkChangeWhilePodIsDown changes a setting while the first pod is down, and then undoes a bad setting.
func checkChangeWhilePodIsDown(c *controlPlane, upgrade string) {
	c.t.Helper()
	const refusal = "not ready: liana-storage-0"
	c.setStatus("liana-storage-0", "Running", "False")
	c.wantRefusal(upgrade+"--set storage.config.log_level=warn", refusal)
	c.wantRefusal(upgrade+"--set image.tag=next", refusal)
	c.run(upgrade + "--set gateway.replicas=1")

	// The remedy reaches only the deleted pod. The others follow once it is ready.
	c.run(upgrade + "--set storage.config.log_level=warn,storage.updateStrategy=OnDelete")
	c.await(storageStatus, "updated, 2 ready")
	c.run("kubectl -n social delete pod liana-storage-0")
	c.await(storageStatus, "1 updated, 2 ready")
	c.wantRefusal(upgrade+"--set storage.updateStrategy=RollingUpdate", refusal)
	c.setReady(0)
	c.run(upgrade + "--set storage.updateStrategy=RollingUpdate")
	for updated := 2; updated <= 3; updated++ {
		c.await(storageStatus, fmt.Sprintf("%d updated, 2 ready", updated))
		c.setReady(4 - updated)
	}
	c.await(storageStatus, "3 updated, 3 ready")

	// Undoing a change restarts only the pod at which its rollout has stopped.
	c.run(upgrade + "--set storage.config.log_level=bad")
	c.await(storageStatus, "1 updated, 2 ready")
	c.run(upgrade + "--set storage.config.log_level=warn")
	c.await(storageStatus, "3 updated, 2 ready")
	c.setReady(2)
}

// removedMessage is a part of the last line that a removed node prints. The chart looks for it.
const removedMessage = "the node was removed from cluster"

// checkScaleDown goes from four storage pods to three. The fourth is still pending at the start.
func checkScaleDown(c *controlPlane, upgrade string) {
	c.t.Helper()
	const three = "liana-storage-0 liana-storage-1 liana-storage-2"
	names := kubeGet("pods", "storage", ".metadata.name")
	c.run(upgrade + "--set storage.replicas=3")
	c.await(names, three)

	c.run(upgrade + "--set storage.replicas=4")
	c.await(names, three+" liana-storage-3")
	for _, ready := range []string{"True", "False"} {
		c.setStatus("liana-storage-3", "Running", ready)
		c.wantRefusal(upgrade+"--set storage.replicas=3", "liana-storage-3 has not been removed")
	}

	c.await("kubectl -n social get pod liana-storage-3 -o jsonpath='{..terminationMessagePolicy}'",
		"FallbackToLogsOnError")
	c.run(`kubectl -n social patch pod liana-storage-3 --subresource status -p '{"status": {"containerStatuses": [
		{"name": "lianad", "lastState": {"terminated": {"exitCode": 1, "message": "` + removedMessage + `"}}}]}}'`)
	c.run(upgrade + "--set storage.replicas=3")
	c.await(names, three)
}

// checkVolumeChanges changes storage.volume by running the commands that the failed upgrades print.
func checkVolumeChanges(c *controlPlane, upgrade string) {
	c.t.Helper()
	procedure := func(set, want string) string {
		c.t.Helper()
		err := c.wantRefusal(upgrade+"--set "+set, want)
		return regexp.MustCompile(`(?m)(^  .*\n)+`).FindString(err.Error())
	}
	pods := c.run(kubeGet("pods", "storage", ".metadata.uid"))
	procedure("storage.volume.size=99Gi", "neither shrink")
	procedure("storage.volume.size=99Gi,replication=1", "would lose its data")
	orphan := procedure("storage.volume.storageClassName=hdd", "nor change its class")

	// If the claims are not enlarged, the upgrade says so.
	c.run(orphan)
	if notes := c.run(upgrade + "--set storage.volume.size=200Gi"); !strings.Contains(notes,
		"data-liana-storage-2 requests only 100Gi instead of 200Gi") {
		c.t.Errorf("the notes have no warning:\n%s", notes)
	}

	c.run(procedure("storage.volume.size=1024Gi", "Enlarge the volumes"))
	for range 2 { // The second upgrade compares 1024Gi with the API server's spelling.
		if notes := c.run(upgrade + "--set storage.volume.size=1024Gi"); strings.Contains(notes, "Warning") {
			c.t.Errorf("the notes have a warning:\n%s", notes)
		}
	}
	c.await(kubeGet("pvc", "storage", ".spec.resources.requests.storage"), "1Ti 1Ti 1Ti")
	c.await(storageStatus, "3 updated, 3 ready")
	if now := c.run(kubeGet("pods", "storage", ".metadata.uid")); now != pods {
		c.t.Errorf("enlarging the volumes replaced pods: got %s, had %s", now, pods)
	}
}

const storageStatus = "kubectl -n social get statefulset liana-storage " +
	"-o jsonpath='{.status.updatedReplicas} updated, {.status.readyReplicas} ready'"

// checkRollout changes a setting. A pod that is not ready must hold up the rollout and all evictions.
func checkRollout(c *controlPlane, upgrade string) {
	c.t.Helper()
	const evictions = "kubectl -n social get pdb liana-storage -o jsonpath='{.status.disruptionsAllowed}'"
	c.await(evictions, "1")
	c.run(upgrade + "--set storage.config.log_level=debug")
	for updated := 1; updated <= 3; updated++ {
		want := fmt.Sprintf("%d updated, 2 ready", updated)
		c.await(storageStatus, want)
		c.await(evictions, "0")
		c.await(storageStatus, want)
		c.setReady(3 - updated)
	}
	c.await(storageStatus, "3 updated, 3 ready")
	c.await(evictions, "1")
}
