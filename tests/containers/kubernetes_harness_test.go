package containers

import (
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"testing"
)

// kube is a shell on a test host with a Kubernetes node.
type kube struct{ *shell }

// kubeFunctions are available in the scripts of a kube, together with the guide's function cli.
const kubeFunctions = `
k() { kubectl -n liana "$@"; }
# field KIND COMPONENT PATH prints a field of each object of a component.
field() { k get "$1" -l "app.kubernetes.io/component=$2" -o jsonpath="{.items[*]$3}{'\n'}"; }
upgrade() { helm upgrade liana deploy/helm -n liana -f values.yaml "$@"; }
# delete_pods ARGS... deletes several pods of the StatefulSet. kubectl can mistake the replacement of such a pod for
# the original, and then waits forever, so this function waits for the UIDs to disappear.
delete_pods() {
  local uids
  uids=$(k get pod "$@" -o jsonpath='{.items[*].metadata.uid}')
  k delete pod "$@" --wait=false
  while [[ $(k get pods -o jsonpath='{.items[*].metadata.uid}') =~ ${uids// /|} ]]; do sleep 0.2; done
}
`

func newKube(t *testing.T) kube {
	t.Helper()
	k := kube{newShell(t)}
	k.run(`[ -e /run/kubernetes-started ] || "$REPO"/tests/containers/kubernetes.sh`)

	cli := regexp.MustCompile(`(?m)^cli\(\).*\n`).FindString(guideBlock(t, "cli()"))
	k.appendFile("functions.sh", kubeFunctions+cli)
	k.env = append(k.env, "BASH_ENV="+k.dir+"/functions.sh", "HOME="+k.dir)
	return k
}

// step runs a subtest on which the later ones depend, so its failure ends the test.
func (k kube) step(name string, test func(kube)) {
	passed := k.t.Run(name, func(t *testing.T) {
		s := *k.shell
		s.t = t
		test(kube{&s})
	})
	if !passed {
		k.run(`kubectl get pods -A; k logs -l app.kubernetes.io/name=liana --prefix --tail 20 --ignore-errors`)
		k.t.FailNow()
	}
}

// follow runs the code block of the guide that contains text.
func (k kube) follow(text string) string {
	k.t.Helper()
	return k.run(guideBlock(k.t, text))
}

// appendFile adds lines to a file in the working directory.
func (k kube) appendFile(name, lines string) {
	k.t.Helper()
	k.run("cat >>" + name + " <<'END'\n" + lines + "END")
}

// await repeats a script until it prints want.
func (k kube) await(script, want string) {
	k.t.Helper()
	poll.UntilSuccess(k.t, script, func() error {
		if got, err := k.try(script); err != nil || got != want {
			return fmt.Errorf("got %q, %v; want %q", got, err, want)
		}
		return nil
	})
}

// awaitHealthy waits until all pods of the release are ready, and its cluster is healthy.
func (k kube) awaitHealthy() {
	k.t.Helper()
	k.await(`k get pods --no-headers | awk '$2 != "1/1" || $3 != "Running"'`, "")
	k.retry("cli status")
}

// countLikes returns the number of likes that note:1 has.
func (k kube) countLikes() int {
	k.t.Helper()
	count, err := strconv.Atoi(k.retry("cli edge count note:1 like --in --linearizable"))
	must(k.t, err)
	return count
}

// startLikers runs testdata/Likers.java in a pod, with the JDK of the test host.
func (k kube) startLikers() {
	k.t.Helper()
	k.run(`cp "$REPO"/clients/java/liana-client/target/liana-client-*-SNAPSHOT.jar client.jar
javac -cp client.jar -d . "$REPO"/tests/containers/testdata/Likers.java
kubectl create -f - <<EOF
apiVersion: v1
kind: Pod
metadata: {name: likers}
spec:
  restartPolicy: Never
  containers:
    - name: java
      image: pause:local
      workingDir: /app
      command: [$(realpath "$(command -v java)"), -XX:TieredStopAtLevel=1, -XX:+UseSerialGC, -cp, "client.jar:."]
      args: [Likers, "liana.liana.svc:7400", tls/ca.pem, likes.key]
      resources: {requests: {cpu: 200m}}
      readinessProbe: {tcpSocket: {port: 8080}}
      volumeMounts:
        - {name: app, mountPath: /app, readOnly: true}
$(for dir in /usr /lib* /etc/java*; do
  echo "        - {name: ${dir##*/}, mountPath: $dir, readOnly: true}"
done)
  volumes:
    - {name: app, hostPath: {path: $PWD}}
$(for dir in /usr /lib* /etc/java*; do
  echo "    - {name: ${dir##*/}, hostPath: {path: $dir}}"
done)
EOF
kubectl wait pod/likers --for=condition=Ready --timeout=5m
kubectl get pod likers -o jsonpath='{.status.podIP}' >likers.ip`)
	k.awaitWrites()
}

// likersReport is the output of Likers.java. Its lists have an element for each client.
type likersReport struct {
	Acknowledged, SlowestMillis []int
	Failed                      int
}

func (r likersReport) total() (sum int) {
	for _, n := range r.Acknowledged {
		sum += n
	}
	return sum
}

func (k kube) likers(path string) (report likersReport) {
	k.t.Helper()
	must(k.t, json.Unmarshal([]byte(k.run(`curl -fsS "$(cat likers.ip)":8080`+path)), &report))
	return report
}

// awaitWrites waits until every client has completed a write that began after this call.
func (k kube) awaitWrites() (now likersReport) {
	k.t.Helper()
	before := k.likers("/")
	poll.Until(k.t, "every client writes", func() bool {
		now = k.likers("/")
		for i, n := range now.Acknowledged {
			if n < before.Acknowledged[i]+2 {
				return false
			}
		}
		return true
	})
	return now
}

// underWrites returns a step in which no write may fail or be lost. It only logs how long the writes took.
func underWrites(test func(kube)) func(kube) {
	return func(k kube) {
		before := k.likers("/reset")
		test(k)
		after := k.awaitWrites()

		slices.Sort(after.SlowestMillis)
		k.t.Logf("%d writes succeeded; the slowest of each client took %v ms",
			after.total()-before.total(), after.SlowestMillis)
		if after.Failed > before.Failed {
			k.t.Fatalf("%d writes failed:\n%s", after.Failed-before.Failed, k.run("kubectl logs likers --tail 20"))
		}
		if count := k.countLikes(); count < after.total() {
			k.t.Fatalf("got %d likes, but %d were acknowledged", count, after.total())
		}

		k.awaitHealthy()
	}
}
