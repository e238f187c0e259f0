package deploy

import (
	"archive/tar"
	"bytes"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
)

// The names of the services, as install.sh prints them.
const (
	nodeService   = "lianad"
	backupService = "liana-backup"
)

// unpackScript runs install.sh from the archive on standard input. It avoids /tmp, where hardened hosts forbid
// programs. No secret appears in a command line, or stays behind in a home directory.
const unpackScript = `set -e; d=$(mktemp -d /usr/local/.liana.XXXXXX); trap "rm -rf $d" EXIT; trap exit HUP PIPE; ` +
	`tar -xmf - -C $d; sh $d/install.sh`

// InstallOptions configures Install.
type InstallOptions struct {
	cli.Console
	// Hosts selects the hosts. If it is empty, all are installed.
	Hosts []string
	// BinDir contains lianad and liana for the hosts. If it is empty, the hosts keep their programs.
	BinDir string
	// SSHUser is the user on the hosts. If it is empty, the configuration of ssh applies.
	SSHUser string
}

// Install brings hosts up to date over SSH, and returns them. It first copies the files to all of them, because no
// node of a new cluster is ready before all have started. It then restarts the outdated nodes one at a time, and
// the backup service last. It can be interrupted and repeated at any time.
func (d *Deployment) Install(ctx context.Context, o InstallOptions) ([]string, error) {
	hosts, err := d.selectHosts(o.Hosts)
	if err != nil {
		return nil, err
	}
	programs, err := findPrograms(o.BinDir)
	if err != nil {
		return nil, err
	}
	if err := d.Write(); err != nil {
		return nil, err
	}

	outdated := map[string][]string{} // hosts by service
	for _, host := range hosts {
		services, err := d.installHost(ctx, o, host, programs)
		if err != nil {
			return nil, err
		}
		for _, service := range services {
			outdated[service] = append(outdated[service], host)
		}
	}

	m, err := d.newMonitor(o.Console)
	if err != nil {
		return nil, err
	}
	defer m.close()

	return hosts, d.settings.rollOut(ctx, sshControl{o, m}, hosts, outdated)
}

// control restarts services and waits for them.
type control interface {
	restart(ctx context.Context, host, service string) error
	waitForNodes(ctx context.Context, hosts []string) error
	waitForBackups(ctx context.Context, host string) error
}

type sshControl struct {
	InstallOptions
	*monitor
}

// rollOut restarts the outdated services, and waits until those of the hosts work.
func (s Settings) rollOut(ctx context.Context, c control, hosts []string, outdated map[string][]string) error {
	for _, host := range outdated[nodeService] {
		// The wait leaves out the outdated node, because it may not become ready before its restart.
		if err := c.waitForNodes(ctx, without(s.Hosts, host)); err != nil {
			return err
		}
		if err := c.restart(ctx, host, nodeService); err != nil {
			return err
		}
	}

	nodes := slices.DeleteFunc(slices.Clone(hosts), func(host string) bool { return !s.isNode(host) })
	if err := c.waitForNodes(ctx, nodes); err != nil {
		return err
	}

	for _, host := range outdated[backupService] {
		if err := c.restart(ctx, host, backupService); err != nil {
			return err
		}
	}

	if !slices.Contains(hosts, s.BackupHost) {
		return nil
	}
	return c.waitForBackups(ctx, s.BackupHost)
}

func without(hosts []string, host string) []string {
	return slices.DeleteFunc(slices.Clone(hosts), func(h string) bool { return h == host })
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

// installHost runs install.sh on a host, and returns the services that need a restart.
func (d *Deployment) installHost(
	ctx context.Context, o InstallOptions, host string, programs []string,
) ([]string, error) {
	entries, err := os.ReadDir(d.path("hosts", host))
	if err != nil {
		return nil, err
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
	out, err := o.runAsRoot(ctx, host, unpackScript, archive)
	archive.Close()
	<-done

	if err != nil {
		return nil, fmt.Errorf("cannot install %s, so no service was restarted; if the host is down, "+
			"name the others after the directory: %w", host, err)
	}
	return strings.Fields(out), nil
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

func (o InstallOptions) restart(ctx context.Context, host, service string) error {
	o.Logf("%s: restarting %s", host, service)
	if _, err := o.runAsRoot(ctx, host, "systemctl restart "+service, nil); err != nil {
		return fmt.Errorf("cannot restart %s on %s: %w", service, host, err)
	}
	return nil
}

// runAsRoot runs a shell script on a host, and returns its standard output.
func (o InstallOptions) runAsRoot(ctx context.Context, host, script string, stdin io.Reader) (string, error) {
	var args []string
	if o.SSHUser != "" {
		args = []string{"-l", o.SSHUser}
	}
	args = append(args, host, `$(test "$(id -u)" = 0 || echo sudo -n) sh -c `+shellQuote(script))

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
