package deploy

import (
	"archive/tar"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
)

const (
	// stageDir holds the files of a host during its installation. It is not in /tmp, where hardened hosts forbid
	// programs. No secret appears in a command line, or stays behind in a home directory.
	stageDir = "/usr/local/.liana-next"
	// stageScript unpacks the archive on standard input, and checks it.
	stageScript = "set -e; d=" + stageDir + "; rm -rf $d; mkdir -m 700 $d; " +
		"tar -xmf - -C $d && sh $d/install.sh check || { rm -rf $d; exit 1; }"

	// sshTimeout limits one script on a host, including the transfer of the programs.
	sshTimeout = 15 * time.Minute
)

// InstallOptions configures Install.
type InstallOptions struct {
	cli.Console
	// Hosts selects the hosts. If it is empty, all are installed.
	Hosts []string
	// BinDir contains lianad and liana for the hosts. If it is empty, the hosts keep their programs.
	BinDir string
	// SSHUser is the user on the hosts. If it is empty, the configuration of ssh applies.
	SSHUser string
	// Wait limits each wait for a node or for the backup service.
	Wait time.Duration
	// AwaitInit keeps the first installation from creating a cluster, so that a restore can create it.
	AwaitInit bool
}

// Installation is the result of Install.
type Installation struct {
	Hosts []string `json:"installed"`
	// AwaitsInit is true if the nodes are empty, and wait for the operator to create a cluster.
	AwaitsInit bool `json:"awaits_init"`
}

// Install brings hosts up to date over SSH, one at a time, and waits until their services work. It stops at the
// first host that fails. It can be interrupted and repeated at any time.
func (d *Deployment) Install(ctx context.Context, o InstallOptions) (Installation, error) {
	hosts, err := d.selectHosts(o.Hosts)
	if err != nil {
		return Installation{}, err
	}
	programs, err := findPrograms(o.BinDir)
	if err != nil {
		return Installation{}, err
	}

	replacing, err := d.checkReplacement()
	if err != nil {
		return Installation{}, err
	}
	if replacing && len(hosts) < len(d.settings.AllHosts()) {
		o.Logf("warning: the hosts trust the old certificate authority until you install all of them at once")
		replacing = false
	}

	if err := d.updateHosts(ctx, o, hosts, programs); err != nil {
		return Installation{}, err
	}
	if replacing {
		o.Logf("all nodes have new certificates; removing the old certificate authority")
		if err := trustAuthority(d.dir); err != nil {
			return Installation{}, err
		}
		if err := d.updateHosts(ctx, o, hosts, nil); err != nil {
			return Installation{}, err
		}
	}

	awaitsInit, err := d.awaitServices(ctx, o, hosts)
	return Installation{Hosts: hosts, AwaitsInit: awaitsInit}, err
}

// updateHosts installs the hosts in turn.
func (d *Deployment) updateHosts(ctx context.Context, o InstallOptions, hosts, programs []string) error {
	if err := d.Write(); err != nil {
		return err
	}
	m, err := d.newMonitor(o)
	if err != nil {
		return err
	}
	defer m.close()

	for _, host := range hosts {
		restarts, err := d.stage(ctx, o, host, programs)
		if err != nil {
			return fmt.Errorf("cannot install %s; if it is down, name the others after the directory: %w", host, err)
		}

		// While no node serves, a restart costs nothing, and a node may need the others to become ready.
		if restarts && m.mayBeServing(ctx, host) {
			err = m.restartNode(ctx, host)
		} else {
			err = o.finish(ctx, host, "install")
		}
		if err != nil {
			return fmt.Errorf("the installation stopped at %s, and changed no further host: %w", host, err)
		}
	}
	return nil
}

// restartNode applies the staged files of a host once the cluster can spare its node. If the node does not become
// ready, it restores the previous files.
func (m *monitor) restartNode(ctx context.Context, host string) error {
	// An interrupted installation must not leave a node down either.
	cleanup := context.WithoutCancel(ctx)

	if err := m.waitUntilSafeToStop(ctx, host); err != nil {
		_, removeErr := m.runAsRoot(cleanup, host, "rm -rf "+stageDir, nil)
		return errors.Join(err, removeErr)
	}

	_, err := m.runAsRoot(ctx, host, "sh "+stageDir+"/install.sh apply", nil)
	if err == nil {
		err = m.waitForRestart(ctx, host)
	}
	if err == nil {
		return m.finish(cleanup, host, "commit")
	}

	m.Logf("%s: restoring the previous programs and configuration: %v", host, err)
	rollbackErr := m.finish(cleanup, host, "rollback")
	if rollbackErr == nil {
		rollbackErr = m.waitForRestart(ctx, host)
	}
	if rollbackErr != nil {
		return fmt.Errorf("%w; the rollback is unconfirmed too: %w", err, rollbackErr)
	}
	return fmt.Errorf("%w; the node runs its previous program and configuration again", err)
}

// awaitServices waits until the services of the hosts work, or reports that all nodes wait for a cluster. At the
// first installation, it creates the cluster.
func (d *Deployment) awaitServices(ctx context.Context, o InstallOptions, hosts []string) (awaitsInit bool, err error) {
	m, err := d.newMonitor(o)
	if err != nil {
		return false, err
	}
	defer m.close()

	if awaitsInit, err = m.waitForNodes(ctx, hosts); err != nil {
		return false, err
	}

	// The record comes first, so that no failure can lead to a second cluster.
	s := d.settings
	create := s.CreateCluster && awaitsInit && !o.AwaitInit
	if s.CreateCluster {
		s.CreateCluster = false
		if err := d.save(s); err != nil {
			return false, err
		}
	}

	if create {
		if err := m.createCluster(ctx); err != nil {
			return false, err
		}
		return d.awaitServices(ctx, o, hosts)
	}

	if awaitsInit || !slices.Contains(hosts, s.BackupHost) {
		return awaitsInit, nil
	}
	return false, m.waitForBackups(ctx)
}

func (d *Deployment) selectHosts(names []string) ([]string, error) {
	all := d.settings.AllHosts()
	for _, name := range names {
		if !slices.Contains(all, name) {
			return nil, cli.Usagef(`HOST: want one of %s, got %q; add it with "liana deploy update"`,
				strings.Join(all, ", "), name)
		}
	}

	if len(names) == 0 {
		return all, nil
	}
	return slices.DeleteFunc(slices.Clone(all), func(host string) bool { return !slices.Contains(names, host) }), nil
}

// findPrograms returns the paths of the programs in dir, or nil if dir is empty.
func findPrograms(dir string) ([]string, error) {
	if dir == "" {
		return nil, nil
	}

	programs := []string{filepath.Join(dir, "lianad"), filepath.Join(dir, "liana")}
	for _, path := range programs {
		if _, err := os.Stat(path); err != nil {
			return nil, cli.Usagef("--bin-dir: want a directory with lianad and liana: %v", err)
		}
	}
	return programs, nil
}

// stage copies the files of a host to it, and checks them there. It reports whether they need a restart of the node.
func (d *Deployment) stage(ctx context.Context, o InstallOptions, host string, programs []string) (bool, error) {
	entries, err := os.ReadDir(d.path("hosts", host))
	if err != nil {
		return false, err
	}

	files := slices.Clone(programs)
	for _, e := range entries {
		files = append(files, d.path("hosts", host, e.Name()))
	}

	archive, w := io.Pipe()
	done := make(chan struct{})
	go func() {
		defer close(done)
		w.CloseWithError(writeArchive(w, files))
	}()

	o.Logf("%s: installing", host)
	out, err := o.runAsRoot(ctx, host, stageScript, archive)
	archive.Close()
	<-done

	return strings.HasSuffix(out, "restart\n"), err
}

// writeArchive writes the files to a tar archive without directories.
func writeArchive(w io.Writer, files []string) error {
	archive := tar.NewWriter(w)
	for _, path := range files {
		data, err := os.ReadFile(path)
		if err != nil {
			return err
		}

		header := &tar.Header{Name: filepath.Base(path), Mode: 0o700, Size: int64(len(data))}
		if err := archive.WriteHeader(header); err != nil {
			return err
		}
		if _, err := archive.Write(data); err != nil {
			return err
		}
	}
	return archive.Close()
}

// finish runs the last action of install.sh on a host, and removes the staged files.
func (o InstallOptions) finish(ctx context.Context, host, action string) error {
	script := fmt.Sprintf(`trap "rm -rf %[1]s" EXIT; sh %[1]s/install.sh %[2]s`, stageDir, action)
	_, err := o.runAsRoot(ctx, host, script, nil)
	return err
}

// runAsRoot runs a shell script on a host, and returns its standard output.
func (o InstallOptions) runAsRoot(ctx context.Context, host, script string, stdin io.Reader) (string, error) {
	var args []string
	if o.SSHUser != "" {
		args = []string{"-l", o.SSHUser}
	}
	args = append(args, host, `$(test "$(id -u)" = 0 || echo sudo -n) sh -c `+shellQuote(script))

	ctx, cancel := context.WithTimeout(ctx, sshTimeout)
	defer cancel()

	var out bytes.Buffer
	cmd := exec.CommandContext(ctx, "ssh", args...)
	cmd.Stdin = stdin
	cmd.Stdout = &out
	cmd.Stderr = o.Stderr
	if err := cmd.Run(); err != nil {
		return "", fmt.Errorf("ssh: %w", err)
	}
	return out.String(), nil
}
