package main

import (
	"bytes"
	"errors"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/lianadb/liana/server/testenv"
)

const deployDir = "../../docs/deploy"

func deployFile(t *testing.T, name string) []byte {
	t.Helper()
	b, err := os.ReadFile(filepath.Join(deployDir, name))
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// wantValidArgs fails the test unless args is a valid "lianad start" command line.
func wantValidArgs(t *testing.T, source string, args []string) {
	t.Helper()
	if len(args) == 0 || args[0] != "start" {
		t.Errorf("%s: lianad is called with %q", source, args)
		return
	}
	if code, _, errs := runInProcess(append([]string{"config"}, args[1:]...)...); code != 0 {
		t.Errorf("%s: %q: %s", source, args, errs)
	}
}

// The nodes in the Compose file use valid flags and declared volumes.
func TestComposeFileStartsNodes(t *testing.T) {
	var file struct {
		Services map[string]struct {
			Command []string
			Volumes []string
		}
		Volumes map[string]any
	}
	if err := yaml.Unmarshal(deployFile(t, "compose.yaml"), &file); err != nil {
		t.Fatal(err)
	}
	nodes := 0
	for name, s := range file.Services {
		if !strings.HasPrefix(name, "node") {
			continue
		}
		nodes++
		wantValidArgs(t, name, s.Command)
		volume, _, _ := strings.Cut(strings.Join(s.Volumes, ","), ":")
		if _, ok := file.Volumes[volume]; !ok {
			t.Errorf("%s: volume %q is not declared", name, volume)
		}
	}
	if nodes != 3 {
		t.Errorf("%d nodes, want 3", nodes)
	}
}

// manifest holds the fields of a Kubernetes object that the test checks.
type manifest struct {
	APIVersion string `yaml:"apiVersion"`
	Kind       string
	Metadata   struct{ Name string }
	Data       map[string]string // ConfigMap only
	Spec       struct {
		ServiceName string `yaml:"serviceName"`
		Selector    map[string]any
		Template    struct {
			Metadata struct{ Labels map[string]string }
			Spec     struct {
				Containers []struct {
					Args         []string
					Ports        []struct{ Name string }
					VolumeMounts []struct {
						Name      string
						MountPath string `yaml:"mountPath"`
					} `yaml:"volumeMounts"`
				}
				Volumes []struct {
					Name      string
					ConfigMap struct{ Name string } `yaml:"configMap"`
				}
			}
		}
		VolumeClaimTemplates []struct{ Metadata struct{ Name string } } `yaml:"volumeClaimTemplates"`
	}
}

// Each StatefulSet uses valid flags, an existing service and a selector that matches its pods.
func TestKubernetesManifestsStartNodes(t *testing.T) {
	objects := map[string]manifest{}
	for dec := yaml.NewDecoder(bytes.NewReader(deployFile(t, "kubernetes/liana.yaml"))); ; {
		var m manifest
		err := dec.Decode(&m)
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			t.Fatal(err)
		}
		objects[m.Kind+"/"+m.Metadata.Name] = m
	}
	config := t.TempDir()
	for name, text := range objects["ConfigMap/liana"].Data {
		if err := os.WriteFile(filepath.Join(config, name), []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	sets := 0
	for name, m := range objects {
		if m.Kind != "StatefulSet" {
			continue
		}
		sets++
		if _, ok := objects["Service/"+m.Spec.ServiceName]; !ok {
			t.Errorf("%s: service %q does not exist", name, m.Spec.ServiceName)
		}
		chosen, _ := m.Spec.Selector["matchLabels"].(map[string]any)
		for k, v := range chosen {
			if m.Spec.Template.Metadata.Labels[k] != v {
				t.Errorf("%s: selector %s=%v does not match the pod labels %v", name, k, v, m.Spec.Template.Metadata.Labels)
			}
		}
		c := m.Spec.Template.Spec.Containers[0]
		for i := range c.Args {
			c.Args[i] = strings.ReplaceAll(c.Args[i], "$(POD)", "pod-0")
			c.Args[i] = strings.ReplaceAll(c.Args[i], c.VolumeMounts[1].MountPath, config)
		}
		if v := m.Spec.Template.Spec.Volumes[0]; v.Name != c.VolumeMounts[1].Name || v.ConfigMap.Name != "liana" {
			t.Errorf("%s: the configuration is mounted from %+v", name, v)
		}
		wantValidArgs(t, name, c.Args)
		if len(c.Ports) != 4 || c.VolumeMounts[0].Name != m.Spec.VolumeClaimTemplates[0].Metadata.Name {
			t.Errorf("%s: ports %v, mounts %v", name, c.Ports, c.VolumeMounts)
		}
	}
	if sets != 2 {
		t.Errorf("got %d StatefulSets, want 2", sets)
	}
}

func TestServiceUnitIsWellFormed(t *testing.T) {
	tool := testenv.Program(t, "systemd-analyze")
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	unit := filepath.Join(t.TempDir(), "lianad.service")
	text := strings.ReplaceAll(string(deployFile(t, "lianad.service")), "/usr/local/bin/lianad", self)
	if err := os.WriteFile(unit, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
	if out, err := exec.Command(tool, "verify", unit).CombinedOutput(); err != nil || len(out) > 0 {
		t.Errorf("%v: %s", err, out)
	}
}
