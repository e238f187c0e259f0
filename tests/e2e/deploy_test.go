package e2e

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/lianadb/liana/server/testenv"
	"github.com/lianadb/liana/server/testenv/redistest"
)

const deployDir = "../../deploy"

func deployFile(t *testing.T, name string) []byte {
	t.Helper()
	b, err := os.ReadFile(filepath.Join(deployDir, name))
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// The Compose services wait until the service init creates a cluster, and the commands in the README reach it.
func TestComposeFileRunsACluster(t *testing.T) {
	testenv.Integration(t)
	var file struct {
		Services map[string]struct{ Entrypoint, Command, Volumes, Profiles []string }
		Volumes  map[string]any
	}
	if err := yaml.Unmarshal(deployFile(t, "compose.yaml"), &file); err != nil {
		t.Fatal(err)
	}
	env := newContainerEnv(t)
	env.external["redis:6379"] = redistest.Start(t).Addr
	env.external["node1:7400"] = env.localAddr("node1", "", "7400")
	create := file.Services["init"]
	if len(create.Profiles) == 0 || !slices.Equal(create.Entrypoint, []string{"/bin/liana"}) {
		t.Fatalf("got the service init %+v, want it to run liana, but not with docker compose up", create)
	}
	delete(file.Services, "init")
	delete(file.Services, "redis")
	if len(file.Services) != 3 {
		t.Fatalf("%d nodes, want 3", len(file.Services))
	}
	for name := range file.Services {
		env.hosts[name] = name
	}
	nodes, processes := map[string]*container{}, []*process{}
	for name, s := range file.Services {
		volume, path, _ := strings.Cut(strings.Join(s.Volumes, ","), ":")
		if _, ok := file.Volumes[volume]; !ok {
			t.Errorf("%s: volume %q is not declared", name, volume)
		}
		nodes[name] = &container{env: env, pod: name, mounts: map[string]string{path: t.TempDir()}}
		processes = append(processes, nodes[name].startLianad(s.Command))
	}
	if _, err := (&container{env: env, pod: "init"}).runCLI(create.Command...); err != nil {
		t.Fatal(err)
	}
	for _, p := range processes {
		p.daemon().awaitReady()
	}
	commands := regexp.MustCompile(`(?m)^docker compose .* exec (\S+) liana (.*)$`).FindAllSubmatch(deployFile(t,
		"README.md"), -1)
	if len(commands) == 0 {
		t.Fatal("the README has no docker compose exec commands")
	}
	for _, m := range commands {
		nodes[string(m[1])].retryCLI(strings.Fields(string(m[2]))...)
	}
}

func TestServiceUnitIsWellFormed(t *testing.T) {
	tool := testenv.Program(t, "systemd-analyze")
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	programs := strings.NewReplacer("/usr/local/bin/lianad", self, "/usr/local/bin/liana", self)
	const embedded = "../cmd/liana/internal/commands/admin/deploy/files/"
	for _, name := range []string{embedded + "lianad.service", embedded + "liana-backup.service"} {
		unit := filepath.Join(t.TempDir(), filepath.Base(name))
		text := programs.Replace(string(deployFile(t, name)))
		if err := os.WriteFile(unit, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
		if out, err := exec.Command(tool, "verify", unit).CombinedOutput(); err != nil || len(out) > 0 {
			t.Errorf("%s: %v: %s", name, err, out)
		}
	}
}
