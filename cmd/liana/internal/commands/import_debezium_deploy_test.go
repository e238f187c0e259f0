package commands

import (
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/lianadb/liana/server/testenv"
)

const deployDir = "../../../../docs/deploy"

// deployedFollower is what an operator provides for the follower of the source "votes".
type deployedFollower struct {
	// migration is the text of the migration file, and key an API key with the write role.
	migration, addr, key string
}

// testDeployedFollowers runs the follower as the systemd unit and the Helm chart do. Each must copy the changes of
// votes to a new node that requires API keys. args has the URL of the table and the flags of a follower.
func testDeployedFollowers(t *testing.T, args []string, votes *voteTable) {
	migration := fmt.Sprintf("urls: [%s]\nsources:\n  votes:\n", args[0])
	for flag := range slices.Chunk(args[1:], 2) {
		if flag[0] != "--addr" {
			migration += fmt.Sprintf("    %s: %q\n", strings.ReplaceAll(flag[0][2:], "-", "_"), flag[1])
		}
	}

	for name, command := range map[string]func(*testing.T, deployedFollower) *exec.Cmd{
		"systemd": unitCommand,
		"chart":   chartCommand,
	} {
		t.Run(name, func(t *testing.T) {
			addr := startWithSchema(t, followSchema)
			admin := writeTempFile(t, mustRun(t, "auth", "create-key", "admin", "--role", "admin", "--addr", addr))
			key := mustRun(t, "auth", "create-key", "follower", "--role", "write", "--addr", addr, "--key-file", admin)

			cmd := command(t, deployedFollower{
				migration: migration + "    group: " + name + addr + "\n",
				addr:      addr,
				key:       key,
			})
			follower := testenv.StartProcess(t, cmd)
			poll.Until(t, "the follower has started", func() bool {
				if !follower.Running() {
					t.Fatal("the follower has exited")
				}
				return strings.Contains(follower.Log.String(), ", lag ")
			})

			votes.change(20)
			awaitEdges(t, addr, "like", votes.edges(), "--key-file", admin)

			if err := cmd.Process.Signal(syscall.SIGTERM); err != nil {
				t.Fatal(err)
			}
			poll.Until(t, "the follower has exited", func() bool { return !follower.Running() })
			if code := follower.ExitCode(); code != 0 {
				t.Errorf("exit code %d after SIGTERM, want 0", code)
			}
		})
	}
}

// unitCommand interprets the unit liana-follower@votes, with its optional settings enabled.
func unitCommand(t *testing.T, f deployedFollower) *exec.Cmd {
	files := map[string]string{
		"/etc/liana/follower.env":   fmt.Sprintf("LIANA_ADDR=%s\nLIANA_SOURCE_PASSWORD=%s", f.addr, sourcePassword),
		"/etc/liana/migration.yaml": f.migration,
		"/etc/liana/follower.key":   f.key,
	}
	credentials := t.TempDir()
	expand := strings.NewReplacer("%d", credentials, "%i", "votes", "$FLAGS", "",
		"/usr/local/bin/liana", testenv.Binary(t, "liana"))

	cmd := &exec.Cmd{Dir: t.TempDir()}
	for line := range strings.Lines(readTextFile(t, filepath.Join(deployDir, "liana-follower@.service"))) {
		setting, value, _ := strings.Cut(expand.Replace(strings.Trim(line, "#\n")), "=")
		switch setting {
		case "EnvironmentFile":
			cmd.Env = append(cmd.Env, strings.Fields(files[value])...)
		case "Environment":
			cmd.Env = append(cmd.Env, value)
		case "LoadCredential":
			name, path, _ := strings.Cut(value, ":")
			writeReadOnly(t, filepath.Join(credentials, name), files[path])
		case "ExecStart":
			cmd.Args = strings.Fields(value)
			cmd.Path = cmd.Args[0]
		}
	}
	return cmd
}

// followerObject has the fields of a Kubernetes object that chartCommand interprets.
type followerObject struct {
	Kind     string
	Metadata struct{ Name string }
	Data     map[string]string
	Spec     struct{ Template struct{ Spec followerPod } }
}

type followerPod struct {
	Containers []struct {
		Command, Args []string
		Env           []struct{ Name, Value string }
		EnvFrom       []struct {
			SecretRef struct{ Name string } `yaml:"secretRef"`
		} `yaml:"envFrom"`
		VolumeMounts []struct {
			Name string
			Path string `yaml:"mountPath"`
		} `yaml:"volumeMounts"`
	}
	Volumes []struct {
		Name      string
		ConfigMap struct{ Name string } `yaml:"configMap"`
		Secret    struct {
			Name  string `yaml:"secretName"`
			Items []struct{ Key, Path string }
		}
	}
}

// renderFollower returns the chart's objects for the follower, by kind and name.
func renderFollower(t *testing.T, migration string) map[string]followerObject {
	chart := filepath.Join(deployDir, "helm")
	out, err := exec.Command(testenv.Program(t, "helm"), "template", "liana", chart, "--namespace", "social",
		"--kube-version", "1.30.0", "--show-only", "templates/follower.yaml",
		"--values", filepath.Join(chart, "ci", "minimal.yaml"),
		"--set-file", "follower.migration="+writeTempFile(t, migration),
		"--set", "follower.sources={votes},follower.keySecret.name=key,follower.credentialsSecret=source").Output()
	if err != nil {
		t.Fatalf("helm template: %v", err)
	}

	objects := map[string]followerObject{}
	for decoder := yaml.NewDecoder(strings.NewReader(string(out))); ; {
		var o followerObject
		if err := decoder.Decode(&o); errors.Is(err, io.EOF) {
			return objects
		} else if err != nil {
			t.Fatal(err)
		}
		objects[o.Kind+"/"+o.Metadata.Name] = o
	}
}

// chartCommand interprets the Deployment liana-follower-votes. TestHelmChartRunsACluster covers its TLS settings.
func chartCommand(t *testing.T, f deployedFollower) *exec.Cmd {
	secrets := map[string]map[string]string{
		"key":    {"key": f.key},
		"source": {"LIANA_SOURCE_PASSWORD": sourcePassword},
	}
	objects := renderFollower(t, f.migration)
	pod := objects["Deployment/liana-follower-votes"].Spec.Template.Spec
	container := pod.Containers[0]

	volumes := map[string]string{}
	for _, v := range pod.Volumes {
		volumes[v.Name] = t.TempDir()
		for name, text := range objects["ConfigMap/"+v.ConfigMap.Name].Data {
			writeReadOnly(t, filepath.Join(volumes[v.Name], name), text)
		}
		for _, item := range v.Secret.Items {
			writeReadOnly(t, filepath.Join(volumes[v.Name], item.Path), secrets[v.Secret.Name][item.Key])
		}
	}

	replacements := []string{"/bin/liana", testenv.Binary(t, "liana"), "liana.social.svc:7400", f.addr}
	for _, m := range container.VolumeMounts {
		replacements = append(replacements, m.Path, volumes[m.Name])
	}
	localize := strings.NewReplacer(replacements...).Replace

	cmd := exec.Command(localize(container.Command[0]))
	cmd.Dir = t.TempDir()
	for _, arg := range container.Args {
		cmd.Args = append(cmd.Args, localize(arg))
	}
	for _, v := range container.Env {
		cmd.Env = append(cmd.Env, v.Name+"="+localize(v.Value))
	}
	for _, from := range container.EnvFrom {
		for name, value := range secrets[from.SecretRef.Name] {
			cmd.Env = append(cmd.Env, name+"="+value)
		}
	}
	return cmd
}

func writeReadOnly(t *testing.T, path, text string) {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o440); err != nil {
		t.Fatal(err)
	}
}
