package containers

import (
	"fmt"
	"regexp"
	"strings"
	"testing"
)

// These texts identify code blocks of the guide.
const (
	startBlock   = "helm upgrade --install"
	createBlock  = "cli cluster init"
	upgradeBlock = "--wait --timeout 30m"
	restoreBlock = "cli restore"
)

func TestKubernetesServesDuringChanges(t *testing.T) {
	k := newKube(t)
	t.Cleanup(k.deleteRelease)

	k.step("prepare", prepareRelease)
	k.step("install", installRelease)
	k.step("start clients", kube.startLikers)
	k.step("upgrade", underWrites(upgradeImageAndAddRedis))
	k.step("hang a gateway", underWrites(hangGateway))
	k.step("isolate a gateway", underWrites(isolateGateway))
	k.step("delete all gateways", underWrites(func(k kube) {
		k.run("k delete pod -l app.kubernetes.io/component=gateway")
	}))
	k.step("add a gateway", underWrites(addGateway))
	k.step("scale storage", underWrites(scaleStorage))
	k.step("replace a volume", underWrites(replaceVolume))
	k.step("undo a bad setting", underWrites(undoBadSetting))
	k.step("enlarge the volumes", underWrites(enlargeVolumes))
}

func TestKubernetesRecoversFromFailures(t *testing.T) {
	k := newKube(t)
	t.Cleanup(k.deleteRelease)

	k.step("prepare", prepareRelease)
	k.step("fail to install", failInstallations)
	k.step("install", installRelease)
	k.step("enable backups", enableBackups)
	k.step("import", importAndExport)
	k.step("undo", undoDelete)
	k.step("restore", loseAllVolumes)
	k.step("restore in a new namespace", loseNamespace)
	k.step("reinstall", reinstall)
	k.step("change pods that are down", changePodsThatAreDown)
	k.step("recover", loseQuorum)
}

func (k kube) deleteRelease() {
	k.run("kubectl delete pod likers --ignore-not-found; kubectl delete namespace liana --ignore-not-found")
}

// restrictPods makes the namespace enforce the strictest Pod Security Standard.
const restrictPods = "kubectl label namespace liana pod-security.kubernetes.io/enforce=restricted"

// prepareRelease creates the Secrets and values.
func prepareRelease(k kube) {
	k.follow("kubectl create namespace")
	k.follow("values-laptop.yaml")
	k.run(restrictPods)
}

// failInstallations makes one mistake after another, and leaves the last attempt in place.
func failInstallations(k kube) {
	// The guide's command would wait in vain for five minutes.
	start := strings.Replace(guideBlock(k.t, startBlock), "Running --timeout=5m", "Running --timeout=1s || true", 1)
	k.run("cp values.yaml correct.yaml")

	for i, mistake := range []struct{ edit, symptom string }{
		{"s/size: 10Gi/storageClassName: missing/", "unbound immediate PersistentVolumeClaims"},
		{"s/request: 100m/request: 1000/", "Insufficient cpu"},
		{"$a config: {log_level: loud}", "CrashLoopBackOff"},
		{"s/tag: v1/tag: missing/", "ErrImagePull|ImagePullBackOff"},
	} {
		k.run("sed '" + mistake.edit + "' correct.yaml >values.yaml")
		k.run(start)
		k.retry("k get pod liana-storage-0 -o yaml | grep -E '" + mistake.symptom + "'")

		// Some users uninstall by themselves, which leaves empty volumes.
		if i == 1 {
			k.run("helm uninstall liana -n liana")
		}
	}

	// An upgrade would replace only the last pod, and then wait for it forever.
	k.run("cp correct.yaml values.yaml")
	k.wantFailure("upgrade", "To correct a failed installation")
}

func installRelease(k kube) {
	k.follow(startBlock)
	k.follow(createBlock)
	k.follow("cli key create likes")
	k.awaitHealthy()

	// Repeating the commands does not disturb a working release.
	pods := k.run("field pods storage .metadata.uid")
	k.follow(startBlock)
	k.follow(createBlock)
	k.wantOutput("field pods storage .metadata.uid", pods)

	k.run(`address=$(k get service liana -o jsonpath='{.spec.clusterIP}')
for name in liana{,.liana{,.svc{,.cluster.local}}}; do
  curl -fsS -o /dev/null --cacert tls/ca.pem --oauth2-bearer "$(cat likes.key)" \
    --resolve "$name:7401:$address" "https://$name:7401/v1/schema"
done`)
	k.wantFailure("curl -fsS --cacert tls/ca.pem https://liana.liana.svc.cluster.local:7401/v1/schema", "401")
}

// upgradeImageAndAddRedis also adds a cache and a sink, whose credentials come from a Secret.
func upgradeImageAndAddRedis(k kube) {
	k.run(`. tests/containers/lib.sh
liana deploy issue redis 10.200.0.1
daemon redis-server --save '' --requirepass secret --port 0 --unixsocket /run/redis.sock --tls-port 6380 \
  --tls-auth-clients no --tls-cert-file redis/certs/10.200.0.1.pem --tls-key-file redis/certs/10.200.0.1.key
k create secret generic redis --from-literal=password=secret --from-file=ca.crt=redis/ca.pem
sed -i 's/tag: v1/tag: v2/' values.yaml`)
	k.appendFile("values.yaml", `
redis: {addrs: ["10.200.0.1:6380"], tls: true, passwordSecret: {name: redis}, caSecret: {name: redis}}
secretMounts: [redis]
config:
  sink:
    redis:
      addrs: 10.200.0.1:6380
      password_file: /etc/liana/secrets/redis/password
      tls: {enabled: true, ca: /etc/liana/secrets/redis/ca.crt}
`)

	k.follow(upgradeBlock)
	k.await("k get pods -o jsonpath='{..containers[*].image}' | xargs -n 1 | sort -u", "registry.example.com/liana:v2")

	for _, pattern := range []string{"liana:changes:*", "l3{*"} {
		k.retry(`k exec deployment/liana-gateway -- liana edge count note:1 like --in
REDISCLI_AUTH=secret redis-cli -s /run/redis.sock keys '` + pattern + `' | grep -c .`)
	}
}

// awaitLoad waits until each of the given number of gateways has served a write.
func (k kube) awaitLoad(gateways int) {
	k.t.Helper()
	k.await(`for address in $(field pods gateway .status.podIP); do
  curl -fsS --cacert tls/ca.pem --oauth2-bearer "$(cat ops.key)" --resolve "liana:7401:$address" \
    https://liana:7401/metrics | awk '/_total.*AddEdge/ {sum += $NF} END {print sum + 0}'
done | tee /dev/stderr | grep -cvx 0`, fmt.Sprint(gateways))
}

// gatewayProcess prints the process ID of a gateway. The test host sees only its own processes.
const gatewayProcess = "pgrep --oldest --full '^/bin/lianad .*--roles=gateway'"

// hangGateway stops a gateway whose sockets stay open. Its clients must move before the kubelet kills it.
func hangGateway(k kube) {
	k.awaitLoad(2)
	pid := k.run(gatewayProcess)

	k.run("kill -STOP " + pid)
	k.awaitWrites()
	k.await("k get deployment liana-gateway -o jsonpath='{.status.readyReplicas}'", "1")
	k.run("kill -CONT " + pid)
}

// isolateGateway cuts a gateway off from the storage pods, while its clients can still reach it.
func isolateGateway(k kube) {
	inPod := "nsenter --net --target " + k.run(gatewayProcess)

	// The gateway has lost its clients in the previous step, so wait until some have returned.
	k.retry("test $(" + inPod + " ss -Ht state established sport 7400 | wc -l) -ge 6")

	// Nodes use each other's connections if only one direction is blocked.
	for _, chain := range []string{"INPUT", "OUTPUT"} {
		k.run(inPod + " iptables -A " + chain + " -p tcp --dport 7403 -j DROP")
	}
	k.await("k get deployment liana-gateway -o jsonpath='{.status.readyReplicas}'", "1")
	k.awaitWrites()
	k.run(inPod + " iptables -F")
}

func addGateway(k kube) {
	k.run("upgrade --set gateway.replicas=3 --wait")
	k.awaitLoad(3)
	k.run("upgrade --wait")
}

func scaleStorage(k kube) {
	pods := k.run("field pods storage .metadata.uid")

	// A pod that has never started needs no removal.
	k.run(`kubectl cordon testhost
upgrade --set storage.replicas=4
k wait pod/liana-storage-3 --for=create --timeout=5m
upgrade --wait
kubectl uncordon testhost`)

	k.run("upgrade --set storage.replicas=4 --wait")
	k.wantFailure("upgrade", "liana-storage-3 has not been removed")
	k.awaitHealthy()

	k.follow("cli cluster drain")
	k.await("field pods storage .metadata.uid", pods)
}

func replaceVolume(k kube) {
	const volume = "k get pvc data-liana-storage-1 -o jsonpath='{.spec.volumeName}'"
	old := k.run(volume)
	k.follow("delete pvc data-liana-storage-1")
	if k.run(volume) == old {
		k.t.Fatal("the pod still has its old volume")
	}

	// The guide promises that another pod may now fail. The cordon keeps it down.
	k.run("kubectl cordon testhost; k delete pod liana-storage-2")
	k.awaitWrites()
	k.run("kubectl uncordon testhost")
}

// undoBadSetting checks that a pod that cannot start holds up the rollout and all evictions.
func undoBadSetting(k kube) {
	const evictions = "k get pdb liana-storage -o jsonpath='{.status.disruptionsAllowed}'"
	const others = "k get pod liana-storage-0 liana-storage-1 -o jsonpath='{.items[*].metadata.uid}'"
	pods := k.run(others)
	k.await(evictions, "1")

	k.run("upgrade --set storage.config.log_level=loud")
	k.retry("k get pod liana-storage-2 | grep CrashLoopBackOff")
	k.await(evictions, "0")
	k.wantFailure("upgrade --set image.tag=v1", "not ready: liana-storage-2")

	k.follow(upgradeBlock)
	k.wantOutput(others, pods)
}

// enlargeVolumes runs the commands of the guide, and those that refused upgrades print.
func enlargeVolumes(k kube) {
	remedy := func(set, want string) string {
		_, err := k.try("upgrade --set " + set)
		if err == nil || !strings.Contains(err.Error(), want) {
			k.t.Fatalf("got %v, want an error with %q", err, want)
		}
		return regexp.MustCompile(`(?m)(^  .*\n)+`).FindString(err.Error())
	}
	pods := k.run("field pods storage .metadata.uid")

	k.wantFailure("upgrade --set storage.volume.size=9Gi", "neither shrink")
	k.wantFailure("upgrade --set storage.volume.size=9Gi,replication=1", "would lose its data")
	k.run(remedy("storage.volume.storageClassName=other", "nor change its class"))
	k.run("upgrade --set storage.volume.size=20Gi | grep 'requests only 10Gi instead of 20Gi'")

	k.follow("storage.volume.size=200Gi")
	k.wantOutput("field pvc storage .spec.resources.requests.storage", "200Gi 200Gi 200Gi")

	// The second upgrade compares 1024Gi with the API server's spelling, 1Ti.
	k.run(remedy("storage.volume.size=1024Gi", "Enlarge the volumes"))
	for range 2 {
		k.wantOutput("upgrade --set storage.volume.size=1024Gi | sed -n /Warning/p", "")
	}
	k.wantOutput("field pods storage .metadata.uid", pods)
}

func enableBackups(k kube) {
	k.run(`. tests/containers/lib.sh
mkdir -p /var/lib/minio/backups
export MINIO_ROOT_USER=test-user MINIO_ROOT_PASSWORD=test-password MINIO_UPDATE=off MINIO_BROWSER=off MINIO_CI_CD=on
daemon minio server --address 10.200.0.1:9000 /var/lib/minio
await curl -f http://10.200.0.1:9000/minio/health/cluster
printf '%s\n' AWS_ACCESS_KEY_ID=test-user AWS_SECRET_ACCESS_KEY=test-password >aws.env`)

	k.follow("cli key create backups")
	k.appendFile("values.yaml", guideBlock(k.t, "location: s3://")+"  endpoint: http://10.200.0.1:9000\n")
	k.follow(upgradeBlock)
	k.retry("cli backup verify s3://backups/liana")
}

// importedLikes is the number of likes that importAndExport gives each of 100 notes.
const importedLikes = 500

func (k kube) wantImportedLikes() {
	k.t.Helper()
	if got := k.countLikes(); got != importedLikes {
		k.t.Fatalf("got %d likes, want %d", got, importedLikes)
	}
}

func importAndExport(k kube) {
	const withInput = "k exec -i liana-storage-0 -- liana "
	const load = withInput + "import edges - --edge-type like --from user --to note --mode bulk --yes"
	k.run(fmt.Sprintf(`{ echo src,dst; printf '%%s\n' {1..%d},{1..100}; } | gzip >likes.gz`, importedLikes))

	// To the command, a broken connection looks like the end of its input.
	k.wantFailure("head -c -1000 likes.gz | "+load, "truncated")
	k.run(load + " <likes.gz")
	k.wantImportedLikes()

	k.follow("cli export edges")
	k.wantOutput("tail -n +2 edges.csv | wc -l", fmt.Sprint(100*importedLikes))

	// A migration reads its file by name, and writes its progress to the working directory.
	k.run(`. tests/containers/lib.sh
daemon redis-server --save '' --port 6381 --protected-mode no
await redis-cli -p 6381 sadd likes:7 200
` + withInput + `migrate import /dev/stdin <<EOF
sources:
  likes: {urls: ["redis://10.200.0.1:6381"], set: "likes:{user}=user:like:note", default_time: "2020-01-01T00:00:00Z"}
EOF`)
	k.wantOutput("cli edge count note:200 like --in --linearizable", "1")

	k.run("cli schema get >schema.yaml; " + withInput + "schema put - <schema.yaml")
	k.run("cli check; cli debug bundle - --cpu-seconds 0 >debug.zip")
}

func undoDelete(k kube) {
	k.run("cli backup create s3://backups/liana")
	k.awaitHealthy()

	k.run("cli vertex delete note:1 --wait --yes")
	k.wantOutput("cli edge count note:1 like --in --linearizable", "0")
	k.run("cli undo vertex s3://backups/liana note:1 --yes")
	k.wantImportedLikes()
}

func loseAllVolumes(k kube) {
	k.run("cli backup create s3://backups/liana")
	k.wantFailure(guideBlock(k.t, restoreBlock), "CLUSTER_EXISTS")
	k.run("k delete pvc --all --wait=false; delete_pods -l app.kubernetes.io/component=storage")

	// No Helm operation creates a cluster.
	k.run("upgrade; helm rollback liana -n liana")
	k.follow(startBlock)
	k.await(`for i in 0 1 2; do
  curl -sS --insecure https://liana-storage-$i.liana-storage.liana.svc.cluster.local:7401/readyz
  echo
done | grep -c 'liana restore'`, "3")

	// The pod is deleted during a restore. The stopped process keeps that restore from finishing first.
	k.run(`pid=$(pgrep --full '^/bin/lianad .*--peer-addr=liana-storage-2')
kill -STOP "$pid"
cli restore s3://backups/liana --timeout 5m &>restore.log &
timeout 5m sh -c 'until pgrep --full "^liana restore"; do sleep 1; done'
k delete pod liana-storage-0
kill -CONT "$pid"
! wait $!`)
	k.retry("cli version")

	k.follow(restoreBlock)
	k.wantImportedLikes()

	// The gateways, the backup service and the application's key work again without help.
	k.awaitHealthy()
	k.run("liana --addr liana.liana.svc.cluster.local:7400 --ca tls/ca.pem --key-file likes.key " +
		"edge add user:1 like note:300")
}

// loseNamespace also loses the Secrets. Only the bucket and the operator's files remain.
func loseNamespace(k kube) {
	k.deleteRelease()

	k.follow("kubectl create namespace")
	k.run(restrictPods)
	k.follow("cli key create backups")

	k.follow(startBlock)
	k.follow(restoreBlock)
	k.wantImportedLikes()
	k.awaitHealthy()
}

func reinstall(k kube) {
	k.run("helm uninstall liana -n liana; k wait pod -l app.kubernetes.io/instance=liana --for=delete --timeout=5m")
	k.follow(startBlock)
	k.follow(createBlock)
	k.wantImportedLikes()
	k.awaitHealthy()
}

func changePodsThatAreDown(k kube) {
	k.run(`upgrade --set storage.updateStrategy=OnDelete,storage.config.log_level=loud
delete_pods liana-storage-0 liana-storage-1`)
	k.await("k get pod liana-storage-0 liana-storage-1 | grep -cE 'Error|CrashLoopBackOff'", "2")
	k.wantFailure("upgrade", "Change pods that are down")

	k.follow("updateStrategy=OnDelete")
	k.awaitHealthy()
	k.follow(upgradeBlock)
}

// loseQuorum promotes the first pod, which has missed a write, and reads that write from the second pod's volume.
func loseQuorum(k kube) {
	lost := k.run(`cli cluster status | awk '$2 ~ /^liana-storage-[12][.]/ {print $1}' | paste -sd,`)

	// The cordon keeps deleted pods down. A binding starts one of them nevertheless.
	k.run("kubectl cordon testhost; k delete pod liana-storage-0")
	k.retry("k exec liana-storage-1 -- liana edge add user:4242 like note:1")
	k.run(`k delete pvc data-liana-storage-2 --wait=false
delete_pods liana-storage-1 liana-storage-2
k create -f - <<EOF
apiVersion: v1
kind: Binding
metadata: {name: liana-storage-0}
target: {kind: Node, name: testhost}
EOF`)
	k.retry("cli cluster promote --yes --backup s3://backups/liana --lost " + lost)
	k.run("kubectl uncordon testhost")
	k.retry("k logs liana-storage-1 | grep 'the cluster was recovered without this node'")

	k.wantFailure("upgrade --set recover.pod=liana-storage-1", "only for helm template")
	k.follow("lianad recover changes")
	k.run("grep user:4242 lost.jsonl")

	k.follow("delete pvc data-liana-storage-1")
	k.wantImportedLikes()
}
