package containers

import (
	"encoding/pem"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
)

// These commands run on the host, so they use the published ports.
const (
	addFirstLike = "liana edge add user:42 like note:7"
	countLikes   = "liana edge count note:7 like --in --linearizable"
	checkReady   = "liana status --ready"
)

// newDockerShell returns a shell that removes the guide's container and volume when the test ends.
func newDockerShell(t *testing.T) *shell {
	s := newShell(t)
	t.Cleanup(func() {
		if t.Failed() {
			_, _ = s.try("docker logs --tail 50 liana")
		}
		s.run("docker rm -f liana; docker volume rm -f liana")
	})
	return s
}

// replaceContainer removes the container "liana", and starts another on the same volume and ports.
func (s *shell) replaceContainer(args string) {
	s.t.Helper()
	s.run("docker rm -f liana; docker run -d --name liana -v liana:/data -p 127.0.0.1:7400-7402:7400-7402 " + args)
}

// checkPublishedPorts requires that each protocol works, and that note:7 has one like.
func (s *shell) checkPublishedPorts() {
	s.t.Helper()
	s.wantOutput(countLikes, "1")
	s.run("curl -fsS -o /dev/null localhost:7401/console/")
	s.wantOutput("redis-cli -p 7402 ping", "PONG")
	s.wantFailure("curl -sS testhost:7401/healthz", "Failed to connect")
}

// checkOperatorCommands runs commands that write files or use several nodes. cli runs liana in a container.
func (s *shell) checkOperatorCommands(cli string) {
	s.t.Helper()
	s.run("(echo src,dst; seq -f '%g,9' 1000) | " + cli +
		" import edges - --edge-type follow --from user --to user --mode bulk --yes")
	s.wantOutput("liana edge count user:9 follow --in --linearizable", "1000")

	s.run(cli + " backup create backups")
	s.run(cli + " check --cluster")
}

func TestDockerGuide(t *testing.T) {
	s := newDockerShell(t)
	start := guideBlock(t, "docker run -d")
	s.run(start)
	s.retry(checkReady)
	s.run(addFirstLike)
	s.checkPublishedPorts()

	s.checkOperatorCommands("docker exec -i liana liana")
	s.run("docker exec liana liana deploy issue tls localhost")
	s.run(`printf 'src,dst\n1,8\n' >likes.csv
		docker cp likes.csv liana:/data
		docker exec liana liana import edges likes.csv --edge-type like --from user --to note`)

	// "docker diff" lists the changes outside the volume.
	s.wantOutput("docker diff liana | sed '\\,^C /tmp$,d'", "")
	s.wantFailure("docker exec liana liana backup create /backups", "permission denied")

	s.wantOutput("docker stop -t 120 liana >/dev/null; docker wait liana", "0")
	s.run("docker rm liana; docker run --rm -v liana:/data liana recover log")
	s.run(start)
	s.retry(checkReady)
	s.wantOutput(countLikes, "1")
	s.run("docker exec liana liana backup verify backups")
	s.run("docker cp liana:/data/backups .; liana backup verify backups")

	createKey := guideBlock(t, "docker exec liana liana key create")
	s.run(createKey)

	// Repeating the commands must not overwrite the only admin key.
	s.wantFailure(createKey, "API key")
	s.run("test -s admin.key")
	s.wantFailure(countLikes, "API key")
}

func TestDockerArgumentsKeepTheDefaults(t *testing.T) {
	s := newDockerShell(t)
	s.wantFailure("docker run --rm liana", `"start --insecure"`)
	s.wantFailure("docker run --rm liana start --insecure --data-dir /var/lib/liana", "permission denied")

	s.replaceContainer("-t liana start --grpc-addr :7400 --insecure")
	s.retry("docker logs liana | grep -F http://127.0.0.1:7401/console/")
	s.run(addFirstLike)
	s.run("docker exec liana liana deploy issue tls localhost; docker cp liana:/data/tls/ca.pem .")

	const withFile = `-v "$PWD/liana.yaml:/etc/liana.yaml:ro" liana start --config /etc/liana.yaml`
	s.run("echo 'tls: {cert: tls/certs/localhost.pem, key: tls/certs/localhost.key}' >liana.yaml")
	s.replaceContainer(withFile)

	// Without --insecure, only a client inside the container can create the first key.
	const tlsFlags = " --addr localhost:7400 --ca ca.pem"
	s.retry(checkReady + tlsFlags)
	s.wantFailure(countLikes+tlsFlags, "API key")
	s.run("umask 077; docker exec -w /data/tls liana liana key create ops --role admin >admin.key" + tlsFlags)
	s.wantOutput(countLikes+tlsFlags+" --key-file admin.key", "1")

	s.run("lianad config >liana.yaml")
	s.replaceContainer(withFile)
	s.retry("docker logs liana 2>&1 | grep 'clients outside this container cannot connect'")
}

func TestImageHasAUserAndRootCertificates(t *testing.T) {
	s := newDockerShell(t)
	s.wantOutput("docker image inspect -f '{{.Config.User}}' liana", "65532:65532")

	const rootsFile = "/etc/ssl/certs/ca-certificates.crt"
	s.run("docker create --name liana -v liana:/data liana; docker cp liana:" + rootsFile + " roots.pem")
	s.run(`openssl crl2pkcs7 -nocrl -certfile roots.pem | openssl pkcs7 -print_certs -noout >subjects
		grep 'Amazon Root CA 1' subjects
		grep 'ISRG Root X1' subjects`)

	// A test certificate in the same file shows that the programs read it.
	var reached atomic.Bool
	s3 := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		reached.Store(true)
		w.WriteHeader(http.StatusForbidden)
	}))
	defer s3.Close()
	root := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: s3.Certificate().Raw})
	must(t, os.WriteFile(filepath.Join(s.dir, "roots.pem"), root, 0o644))

	_, err := s.try(`docker run --rm --network host -v "$PWD/roots.pem:` + rootsFile + `" --entrypoint liana \
		-e AWS_REGION=us-east-1 -e AWS_ACCESS_KEY_ID=test -e AWS_SECRET_ACCESS_KEY=test \
		liana backup list s3://backups/liana --s3-endpoint ` + s3.URL)
	if !reached.Load() {
		t.Errorf("liana backup list did not complete a TLS handshake: %v", err)
	}
}
