package main

import (
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
)

func requireLong(t *testing.T) {
	if !isLong() {
		t.Skip("run make test-long-release as root")
	}
}

// shell runs a script in dir, and returns its standard output.
func shell(t *testing.T, dir, script string) string {
	t.Helper()
	return mustRun(t, dir, nil, "bash", "-euo", "pipefail", "-c", script)
}

func writeFile(t *testing.T, file, text string) {
	t.Helper()
	must(t, os.MkdirAll(filepath.Dir(file), 0o755))
	must(t, os.WriteFile(file, []byte(text), 0o644))
}

// TestRehearsal builds a release for this machine, publishes it to local servers, and uses each artifact from an
// empty project. If LIANA_RELEASE names a version, the test takes the artifacts in dist instead of building them.
//
// Only the build and the downloads have a network. The test then starts itself again in namespaces that have only a
// loopback interface, without the user's environment and home directory, so no upload can leave the machine.
func TestRehearsal(t *testing.T) {
	requireLong(t)
	if work := os.Getenv("REHEARSAL"); work != "" {
		rehearse(t, work)
		return
	}

	path := os.Getenv("PATH")
	repo, err := filepath.Abs("../..")
	must(t, err)
	tag := os.Getenv("LIANA_RELEASE")
	if tag == "" {
		repo, tag = commitTree(t, repo), testTag
		number, _, _ := strings.Cut(testVersion, "-")
		shell(t, repo, "echo '## "+number+"' >>docs/CHANGELOG.md; git -c gc.auto=0 commit -qam changelog")
		isolateImageTools(t)
		mustRun(t, repo, []string{"MAKEFLAGS=PLATFORMS=" + host}, ".ci/release", "build", tag)
	}

	work := t.TempDir()
	must(t, os.CopyFS(filepath.Join(work, "dist"), os.DirFS(filepath.Join(repo, "dist"))))
	shell(t, work, "git init -q --bare -b main origin.git; mkdir home")
	_, err = output(repo, nil, "git", "push", "--no-follow-tags", work+"/origin.git", "HEAD:refs/heads/main")
	must(t, err)
	downloadDependencies(t, repo, work)

	// The PID namespace ends all servers together with the test.
	const enter = `ip link set lo up; mount -t tmpfs tmpfs /var/lib; mount -t tmpfs tmpfs /run; exec tini -- "$@"`
	cmd := exec.Command("unshare", "--net", "--pid", "--kill-child", "--mount-proc", "sh", "-ec", enter, "-",
		os.Args[0], "-test.run=^TestRehearsal$", "-test.v", "-test.timeout=1h")
	cmd.Env = []string{
		"LIANA_LONG=1", "REHEARSAL=" + work, "TAG=" + tag, "PATH=" + path, "HOME=" + filepath.Join(work, "home"),
		"GOCACHE=" + shell(t, repo, "go env GOCACHE"),
		"GOPROXY=file://" + shell(t, repo, "go env GOMODCACHE") + "/cache/download",
	}
	cmd.Stdout = t.Output()
	cmd.Stderr = cmd.Stdout
	must(t, cmd.Run())
}

// downloadDependencies installs the servers of PyPI and npm, and caches the third-party packages of the clients.
func downloadDependencies(t *testing.T, repo, work string) {
	shell(t, repo, "for module in . clients/go cmd/lianabench; do go -C $module mod download; done")
	shell(t, work, `
		python3 -m venv venv
		venv/bin/pip install --no-compile pypiserver==2.4.3
		requirements=$(tar -xOf dist/lianadb-*.tar.gz --wildcards '*/pyproject.toml' | sed -n 's/^requires = //p')
		venv/bin/pip download --dest wheels dist/*.whl $(jq -r '.[]' <<<"$requirements")
		rm wheels/lianadb-*

		npm install --prefix verdaccio --prefer-offline --ignore-scripts --no-audit verdaccio@6.8.0
		npm install --prefix client --cache home/.npm --ignore-scripts --no-audit ./dist/lianadb-client-*.tgz
		echo "registry=$(npm config get registry)" >home/.npmrc # The cache is indexed by URL.

		mvn -q -B `+dependencyPlugin+`:help`)
}

// rehearsal is the state of the test inside the namespaces.
type rehearsal struct {
	*registries
	work     string
	checkout string
	version  version
}

func rehearse(t *testing.T, work string) {
	interfaces, err := net.Interfaces()
	must(t, err)
	for _, i := range interfaces {
		if i.Flags&net.FlagUp != 0 && i.Flags&net.FlagLoopback == 0 {
			t.Fatalf("the interface %s could reach a real registry; unset REHEARSAL", i.Name)
		}
	}

	r := &rehearsal{registries: startRegistries(t, work), work: work, checkout: t.TempDir()}
	r.version, err = parseVersion(os.Getenv("TAG"))
	must(t, err)
	// Like the workflow's checkout, this one has no history and no tags.
	shell(t, r.checkout, `git clone -q --depth 1 "file://$REHEARSAL/origin.git" .; mv "$REHEARSAL/dist" .`)

	t.Run("early failures publish nothing", r.checkEarlyFailures)
	if !t.Run("repeated runs finish the release", r.checkInterruptions) {
		return
	}
	t.Run("other artifacts are refused", r.checkOtherArtifacts)

	t.Run("chart and image", r.useChartAndImage)
	t.Run("Maven", r.useMaven)
	t.Run("PyPI", r.usePyPI)
	t.Run("npm", r.useNPM)
	t.Run("Go", r.useGoModules)
}

// publish runs the script with additional variables. If killAfter is not empty, it kills the script after
// a server has accepted a write whose description contains that text, and before the script gets the response.
func (r *rehearsal) publish(t *testing.T, killAfter string, env ...string) (string, error) {
	var out strings.Builder
	cmd := exec.Command(".ci/release", "publish", r.version.tag())
	cmd.Dir = r.checkout
	cmd.Env = slices.Concat(cmd.Environ(), r.publisherEnv, []string{"TMPDIR=/run"}, env)
	cmd.Stdout, cmd.Stderr = &out, &out
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	must(t, cmd.Start())

	afterWrite := func(write string) {
		if killAfter != "" && strings.Contains(write, killAfter) {
			_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) // A concurrent write may have killed it.
		}
	}
	r.afterWrite.Store(&afterWrite)
	defer r.afterWrite.Store(nil)

	err := cmd.Wait()
	if strings.Contains(out.String(), password) {
		t.Errorf("the output contains a credential:\n%s", &out)
	}
	return out.String(), err
}

// requireRefusal requires that a run fails with a message, and changes nothing that is public.
func (r *rehearsal) requireRefusal(t *testing.T, message string, env ...string) {
	t.Helper()
	tags, writes := r.tags(t), r.publicWrites.Load()
	if out, err := r.publish(t, "", env...); err == nil || !strings.Contains(out, message) {
		t.Errorf("got %v, want a failure with %q:\n%s", err, message, out)
	}
	if r.tags(t) != tags || r.publicWrites.Load() != writes {
		t.Fatalf("the run that must fail with %q has published something", message)
	}
}

func (r *rehearsal) tags(t *testing.T) string {
	return shell(t, r.checkout, "git ls-remote --tags --refs origin")
}

func (r *rehearsal) checkEarlyFailures(t *testing.T) {
	r.requireRefusal(t, "NPM_TOKEN is not set", "NPM_TOKEN=")
	r.requireRefusal(t, "UV_PUBLISH_URL is not set", "UV_PUBLISH_URL=")
	for name := range strings.FieldsSeq("GH_TOKEN GPG_KEY GPG_PASSPHRASE MAVEN_CENTRAL_TOKEN PYPI_TOKEN NPM_TOKEN") {
		r.requireRefusal(t, name, name+"=wrong")
	}

	unknownKey, _ := generateKey(t)
	r.requireRefusal(t, "Maven Central rejected the jars", "GPG_KEY="+unknownKey)

	shell(t, r.checkout, "git commit -q --allow-empty -m later")
	r.requireRefusal(t, "check out that commit")
	shell(t, r.checkout, "git reset -q HEAD~")
}

func (r *rehearsal) checkInterruptions(t *testing.T) {
	interrupt := func(write string) {
		if out, err := r.publish(t, write); err == nil || err.Error() != "signal: killed" {
			t.Fatalf("got %v, want the run to be killed after the write %q:\n%s", err, write, out)
		}
	}

	hook := filepath.Join(r.work, "origin.git/hooks/post-receive")
	must(t, os.WriteFile(hook, []byte("#!/bin/sh\nkill -KILL 0\n"), 0o755))
	interrupt("")
	tags := r.tags(t)

	for _, write := range []string{
		"oci PUT /v2/lianadb/liana/manifests/", "central POST /api/v1/publisher/deployment/", "pypi POST",
		"npm PUT", "github POST /assets",
	} {
		interrupt(write)
	}

	shell(t, r.checkout, `gh release edit "$TAG" --draft=false`)
	if out, err := r.publish(t, ""); err == nil || !strings.Contains(out, "cannot confirm the files") {
		t.Fatalf("got %v, want a failure for a public release that lacks files:\n%s", err, out)
	}
	shell(t, r.checkout, `gh release edit "$TAG" --draft`)

	// The second run finds a complete release.
	for range 2 {
		if out, err := r.publish(t, ""); err != nil {
			t.Fatalf("%v:\n%s", err, out)
		}
	}
	if got := r.tags(t); got != tags {
		t.Errorf("the tags have moved from\n%s\nto\n%s", tags, got)
	}
	shell(t, t.TempDir(), `gh release download "$TAG"; sha256sum --check SHA256SUMS`)
}

func (r *rehearsal) checkOtherArtifacts(t *testing.T) {
	dist := filepath.Join(r.checkout, "dist")
	shell(t, dist, "echo >>liana-parent-*.pom")
	r.requireRefusal(t, "did NOT match")

	shell(t, dist, "sha256sum liana* >SHA256SUMS")
	r.requireRefusal(t, "is already tagged")
}
