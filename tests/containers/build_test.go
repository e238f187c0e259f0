package containers

import (
	"net"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"
)

// This is the only test that compiles in a container. Its build cache is empty, as a new user's is.
func TestBuildFromAFreshClone(t *testing.T) {
	s := newDockerShell(t)
	s.run(`docker build --quiet --tag golang:local --file - "$(go env GOROOT)" <<-'EOF'
		FROM pause:local
		COPY . /usr/local/go
		ENV PATH=/usr/local/go/bin:/bin GOPATH=/go GOTOOLCHAIN=local HOME=/root
		EOF`)
	t.Cleanup(func() { s.run("docker rmi golang:local") })
	s.env = append(s.env, "GO_IMAGE=golang:local", "GOPROXY="+s.startModuleProxy())

	s.run("docker rmi liana")
	s.startCompose()
	s.checkPublishedPorts()

	// This build finds the layers that Compose has built.
	const build = "docker build"
	s.run(strings.Replace(guideBlock(t, build+" -t liana .   #"), build,
		build+" --build-arg GO_IMAGE --build-arg GOPROXY --build-arg REVISION=abc", 1))
	s.wantOutput(`docker image inspect -f '{{index .Config.Labels "org.opencontainers.image.revision"}}' liana`, "abc")

	// Without the linker's flag, the programs would report "devel".
	version := s.run(`docker image inspect -f '{{index .Config.Labels "org.opencontainers.image.version"}}' liana`)
	s.wantOutput("docker run --name liana -v liana:/data liana version | cut -d ' ' -f 2", version)

	s.run(`docker cp liana:/licenses .
		cmp LICENSE licenses/LICENSE
		grep '^======== github.com/cockroachdb/pebble' licenses/THIRD_PARTY_NOTICES
		grep '^======== uPlot' licenses/THIRD_PARTY_NOTICES`)
}

// startModuleProxy serves this machine's downloaded Go modules to containers, and returns the URL.
func (s *shell) startModuleProxy() string {
	modules := filepath.Join(s.run("go env GOMODCACHE"), "cache", "download")
	listener, err := net.Listen("tcp", "testhost:0")
	must(s.t, err)

	proxy := &httptest.Server{Listener: listener, Config: &http.Server{Handler: http.FileServer(http.Dir(modules))}}
	proxy.Start()
	s.t.Cleanup(proxy.Close)
	return proxy.URL
}

func TestBuildContextOmitsDataAndKeys(t *testing.T) {
	s := newShell(t)
	s.run(`mkdir -p .git liana-data prod/certs cmd/lianad/liana-data
		touch {.git,liana-data,prod/certs,cmd/lianad/liana-data}/private private.key server/private.{key,pem}`)

	s.run(`printf 'FROM scratch\nCOPY . /\n' | docker build --quiet --output context --file - .
		test -f context/go.mod`)
	s.wantOutput("find context -name private -o -name private.key -o -name private.pem", "")
}
