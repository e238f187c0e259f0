package command

import (
	"os"
	"strings"
	"testing"

	"go.yaml.in/yaml/v4"

	"github.com/lianadb/liana/server/testenv"
)

func TestListenHostChangesOnlyTheDefaults(t *testing.T) {
	t.Setenv(listenHostEnv, "0.0.0.0")
	file := testenv.WriteFile(t, "liana.yaml", "http_addr: 127.0.0.1:7401\n")

	_, out, errs := runInProcess("config", "--insecure", "--config", file, "--resp-addr", "127.0.0.1:7402")
	for _, want := range []string{
		"grpc_addr: 0.0.0.0:7400", "http_addr: 127.0.0.1:7401", "resp_addr: 127.0.0.1:7402",
		`peer_addr: ""`,
	} {
		if !strings.Contains(out, want) {
			t.Errorf("the configuration lacks %q:\n%s%s", want, out, errs)
		}
	}

	if code, _, errs := runInProcess("config"); code == exitOK || !strings.Contains(errs, "start --insecure") {
		t.Errorf("without --insecure, got exit code %d and %q, want a refusal with the remedy", code, errs)
	}
}

// The tests in tests/containers run the file, but only as a part of the long tests.
func TestComposeFileHasValidFlagsAndLoopbackPorts(t *testing.T) {
	t.Setenv(listenHostEnv, "0.0.0.0")
	text, err := os.ReadFile("../../compose.yaml")
	if err != nil {
		t.Fatal(err)
	}

	var file struct {
		Services map[string]struct {
			Command string
			Ports   []string
		}
	}
	if err := yaml.Unmarshal(text, &file); err != nil {
		t.Fatal(err)
	}

	for _, name := range []string{"gateway", "storage"} {
		flags, isStart := strings.CutPrefix(file.Services[name].Command, "start ")
		if code, _, errs := runInProcess(strings.Fields("config " + flags)...); !isStart || code != exitOK {
			t.Errorf("%s has no valid start command: %s", name, errs)
		}
	}

	for name, service := range file.Services {
		for _, port := range service.Ports {
			if !strings.HasPrefix(port, "127.0.0.1:") {
				t.Errorf("%s publishes %s beyond loopback", name, port)
			}
		}
	}
}
