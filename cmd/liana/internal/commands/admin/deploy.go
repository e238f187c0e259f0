package admin

import (
	"cmp"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/cmd/liana/internal/cmdutil"
	"github.com/lianadb/liana/cmd/liana/internal/commands/admin/deploy"
	"github.com/lianadb/liana/cmd/liana/internal/s3storage"
	"github.com/lianadb/liana/server/shellword"
)

// NewDeployCommand returns the command "liana deploy".
func NewDeployCommand(env *cli.Env) *cobra.Command {
	return cmdutil.NewGroup("deploy", "Set up a cluster with TLS, API keys and backups on hosts with systemd",
		newDeployInitCommand(env), newDeployInstallCommand(env), newDeployUpdateCommand(env),
		newDeployRenewCommand(env), newDeployIssueCommand(env))
}

func addDeploymentFlags(cmd *cobra.Command, s *deploy.Settings) {
	flags := cmd.Flags()
	flags.StringSliceVar(&s.Hosts, "hosts", nil,
		"names or IP addresses of all nodes, by which clients and the other nodes reach them")
	flags.StringVar(&s.BackupLocation, "backup-location", "",
		"s3://BUCKET/PREFIX, or the absolute path of a directory on the backup host")
	flags.StringVar(&s.BackupHost, "backup-host", "",
		"host of the backup service, which need not be a node; a new deployment uses its last node by default")
}

func newDeployInitCommand(env *cli.Env) *cobra.Command {
	var s deploy.Settings
	var copyCredentials bool
	cmd := &cobra.Command{
		Use:   "init DIR",
		Short: "Write the certificates, API keys, configuration and systemd units of a new cluster",
		Long: `Write the certificates, API keys, configuration and systemd units of a new cluster to DIR, which must
not exist. The command contacts no host. Keep DIR secret and keep a copy of it.

  ca.pem, ca.key, certs/  the certificate authority and the certificates of the nodes
  admin.key, app.key      API keys with the roles admin and write
  backup.key, metrics.key API keys with the roles backup and metrics
  liana.yaml              the configuration of all nodes
  backup.env              the flags and credentials of the backup service
  deployment.yaml         the hosts, and under "flags", any flags of lianad for each, such as its zone

You may edit those files. Every "liana deploy" command derives these from them:

  hosts/HOST/             the files of one host, and the script that installs them
  env                     shell commands that connect the liana command to the cluster
  prometheus.yml          a scrape configuration

For S3, the backup service gets the region and the endpoint from your AWS environment variables.
It uses the role of its host, unless you pass --copy-s3-credentials.`,
		Example: `  liana deploy init prod --hosts db1,db2,db3 --backup-location s3://backups/liana --copy-s3-credentials
  liana deploy init prod --hosts 10.0.0.1,10.0.0.2,10.0.0.3 --backup-host 10.0.0.9 --backup-location /srv/liana`,
		Args: cobra.ExactArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			if len(s.Hosts) == 0 || s.BackupLocation == "" {
				return cli.Usagef("--hosts and --backup-location are required")
			}
			s.BackupHost = cmp.Or(s.BackupHost, s.Hosts[len(s.Hosts)-1])

			backupEnv, err := s3Environment(s, copyCredentials)
			if err != nil {
				return err
			}
			if _, err := deploy.Create(args[0], s, backupEnv); err != nil {
				return err
			}

			return printDeployment(env, args[0], s, " --bin-dir DIRECTORY_OF_LIANAD")
		},
	}
	addDeploymentFlags(cmd, &s)
	cmd.Flags().BoolVar(&copyCredentials, "copy-s3-credentials", false,
		"give $AWS_ACCESS_KEY_ID and $AWS_SECRET_ACCESS_KEY to the backup service")
	return cmd
}

// s3Environment returns the variables of this process that the backup service gets, as NAME=VALUE.
func s3Environment(s deploy.Settings, withCredentials bool) ([]string, error) {
	names := []string{
		"AWS_REGION", "AWS_DEFAULT_REGION", "AWS_ENDPOINT_URL", "AWS_ENDPOINT_URL_S3",
		"AWS_USE_FIPS_ENDPOINT", "AWS_USE_DUALSTACK_ENDPOINT", s3storage.AddressingStyleEnv,
	}
	switch isS3 := s.BackupDir() == ""; {
	case !isS3 && withCredentials:
		return nil, cli.Usagef("--copy-s3-credentials requires a --backup-location that starts with s3://")
	case !isS3:
		return nil, nil
	case !withCredentials:
	case os.Getenv("AWS_ACCESS_KEY_ID") == "" || os.Getenv("AWS_SECRET_ACCESS_KEY") == "":
		return nil, cli.Usagef("--copy-s3-credentials: export AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY")
	case os.Getenv("AWS_SESSION_TOKEN") != "":
		return nil, cli.Usagef("--copy-s3-credentials: credentials with AWS_SESSION_TOKEN expire; " +
			"use a permanent key, or omit the flag and give the backup host a role")
	default:
		names = append(names, "AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY")
	}

	var variables []string
	for _, name := range names {
		if value := os.Getenv(name); value != "" {
			variables = append(variables, name+"="+value)
		}
	}
	return variables, nil
}

// printDeployment prints the settings, their risks, and the next command with the given flags.
func printDeployment(env *cli.Env, dir string, s deploy.Settings, installFlags string) error {
	if len(s.Hosts) == 1 {
		env.Logf("warning: a single node has no redundancy")
	}
	if s.BackupDir() != "" && slices.Contains(s.Hosts, s.BackupHost) {
		env.Logf("warning: unless %s is a network mount, losing the node %s also loses all backups",
			s.BackupDir(), s.BackupHost)
	}

	result := map[string]any{"hosts": s.Hosts, "backup_host": s.BackupHost, "backup_location": s.BackupLocation}
	return env.Out.Value(result, func(w io.Writer) {
		fmt.Fprintf(w, "nodes\t%s\n", strings.Join(s.Hosts, ", "))
		fmt.Fprintf(w, "backups\t%s, from %s\n", s.BackupLocation, s.BackupHost)
		fmt.Fprintf(w, "next\tliana deploy install %s%s\n", shellword.Quote(dir), installFlags)
	})
}

func newDeployInstallCommand(env *cli.Env) *cobra.Command {
	var o deploy.InstallOptions
	cmd := &cobra.Command{
		Use:   "install DIR [HOST...]",
		Short: "Copy a deployment to its hosts, and start or restart their services",
		Long: `Copy the deployment in DIR to all its hosts, or to the given ones, and start their services. The
command logs in with ssh, as root or as a user who can run sudo without a password. It replaces the
programs only if you pass --bin-dir. It refuses a host that belongs to another cluster.

The first installation creates the cluster, unless you pass --await-init to restore a backup instead.
No later one does. If the nodes have lost their data, it starts them and says what to run.

The command installs one host at a time. If a program, a unit or the configuration has changed, it
restarts the node once that costs no quorum, and waits until it has caught up. If the node exits or
takes longer than --host-timeout, the host returns to its previous files, and the command stops.
Renewed certificates and new hosts need no restart.

The command then waits until the nodes are ready, and until the backup service has a verified backup
and the latest changes. It needs the ports 7400 and 7401 for that. You can interrupt it at any time.
The next run continues.

To install a host with another tool, copy DIR/hosts/HOST and both programs into one directory there,
and run "sh install.sh" as root. It restarts the node at once if its files change.`,
		Example: `  liana deploy install prod --bin-dir bin
  liana deploy install prod db1 db2 --ssh-user ubuntu`,
		Args: cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, args []string) error {
			d, err := deploy.Open(args[0])
			if err != nil {
				return err
			}

			if o.Wait <= 0 {
				return cli.Usagef("--host-timeout: want a positive duration, got %v", o.Wait)
			}
			o.Console = env.Console
			o.Hosts = args[1:]
			result, err := d.Install(cmd.Context(), o)
			if err != nil {
				return err
			}

			return env.Out.Value(result, func(w io.Writer) {
				fmt.Fprintf(w, "installed\t%s\n", strings.Join(result.Hosts, ", "))
				next := "liana status"
				if result.AwaitsInit {
					fmt.Fprintln(w, "cluster\tnone: the nodes are empty, and serve nothing")
					next = "liana restore " + shellword.Quote(d.Settings().BackupLocation) +
						"   # or, without data: liana cluster init"
				}
				fmt.Fprintf(w, "next\tsource %s && %s\n", filepath.Join(args[0], "env"), next)
			})
		},
	}
	cmd.Flags().StringVar(&o.BinDir, "bin-dir", "", "directory with lianad and liana, built for the hosts")
	cmd.Flags().StringVar(&o.SSHUser, "ssh-user", "", "user on the hosts (default: the one that ssh chooses)")
	cmd.Flags().DurationVar(&o.Wait, "host-timeout", 10*time.Minute,
		"time limit of each wait for a node or for the backups")
	cmd.Flags().BoolVar(&o.AwaitInit, "await-init", false,
		`create no cluster at the first installation, so that "liana restore" can`)
	return cmd
}

func newDeployUpdateCommand(env *cli.Env) *cobra.Command {
	var changes deploy.Settings
	cmd := &cobra.Command{
		Use:   "update DIR",
		Short: "Change the hosts or the backup service of a deployment",
		Long: `Change the hosts or the backup service of the deployment in DIR, and issue a certificate for each new
node. Omitted flags keep their values. "liana deploy install" applies the changes, and new nodes then
join the cluster.

Omitting a host from --hosts does not stop its node. Use "liana cluster drain" and "liana cluster
remove-node" for that. If the omitted host ran the backup service for S3, the service moves to the
last node. If you move the backups to S3, put the credentials in DIR/backup.env.`,
		Example: `  liana deploy update prod --hosts db1,db2,db3,db4
  liana deploy update prod --backup-host db1`,
		Args: cobra.ExactArgs(1),
		RunE: func(_ *cobra.Command, args []string) error { return updateDeployment(env, args[0], changes) },
	}
	addDeploymentFlags(cmd, &changes)
	return cmd
}

func updateDeployment(env *cli.Env, dir string, changes deploy.Settings) error {
	d, err := deploy.Open(dir)
	if err != nil {
		return err
	}

	old := d.Settings()
	s := old
	s.BackupHost = cmp.Or(changes.BackupHost, old.BackupHost)
	s.BackupLocation = cmp.Or(changes.BackupLocation, old.BackupLocation)
	if len(changes.Hosts) > 0 {
		s.Hosts = changes.Hosts
	}
	if err := d.Update(s); err != nil {
		return err
	}
	s = d.Settings()

	installFlags := ""
	if slices.ContainsFunc(s.AllHosts(), func(host string) bool { return !slices.Contains(old.AllHosts(), host) }) {
		installFlags = " --bin-dir DIRECTORY_OF_LIANAD"
	}
	for _, host := range old.AllHosts() {
		if !slices.Contains(s.AllHosts(), host) {
			env.Logf("warning: %s keeps its services and its secrets until you remove them", host)
		}
	}
	if len(old.Hosts) == 1 && len(s.Hosts) > 1 {
		env.Logf(`warning: the data has one replica until you run "liana cluster replication 3"`)
	}

	return printDeployment(env, dir, s, installFlags)
}

func newDeployRenewCommand(env *cli.Env) *cobra.Command {
	var authority bool
	cmd := &cobra.Command{
		Use:   "renew DIR",
		Short: "Issue new certificates for all nodes of a deployment",
		Long: `Issue a new certificate and private key for each node of the deployment in DIR. They are valid for a
year. Then run "liana deploy install". The nodes load them without a restart, and clients need no change.

The old certificates stay valid, and each is equivalent to an admin key. To shut them out, pass
--authority, which also replaces the certificate authority. The installation then restarts one node at
a time. Clients keep working, but trust the old certificates too until they get the new DIR/ca.pem.`,
		Example: "  liana deploy renew prod\n  liana deploy install prod",
		Args:    cobra.ExactArgs(1),
		RunE: func(_ *cobra.Command, args []string) error {
			d, err := deploy.Open(args[0])
			if err != nil {
				return err
			}

			if authority {
				if err := d.ReplaceAuthority(); err != nil {
					return err
				}
			}
			issued, err := d.Renew()
			if err != nil {
				return err
			}

			env.Logf("the nodes keep their old certificates until you run: liana deploy install %s",
				shellword.Quote(args[0]))
			return printCertificates(env, issued...)
		},
	}
	cmd.Flags().BoolVar(&authority, "authority", false, "also replace the certificate authority")
	return cmd
}

func newDeployIssueCommand(env *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use:   "issue DIR NAME...",
		Short: "Issue a certificate for a node that you install yourself",
		Long: `Issue a certificate for a node that you install yourself, such as a gateway or a pod. It is valid for a
year, for the given host names and IP addresses, and for both tls and cluster.tls. To renew it, repeat
the command. Never give it to a client, because it is equivalent to an admin key.

DIR holds the certificate authority. If DIR does not exist, the command creates it with a new one.`,
		Example: `  liana deploy issue prod web1 10.0.1.1
  liana deploy issue tls liana.liana.svc localhost`,
		Args: cobra.MinimumNArgs(2),
		RunE: func(_ *cobra.Command, args []string) error {
			created, err := deploy.EnsureAuthority(args[0], args[1:]...)
			if err != nil {
				return err
			}
			if created {
				env.Logf("created a new certificate authority in %s; no existing cluster trusts it", args[0])
			}

			issued, err := deploy.Issue(args[0], args[1:]...)
			if err != nil {
				return err
			}
			return printCertificates(env, issued)
		},
	}
}

func printCertificates(env *cli.Env, issued ...deploy.Certificate) error {
	return env.Out.Value(map[string]any{"certificates": issued}, func(w io.Writer) {
		fmt.Fprintln(w, "CERTIFICATE\tKEY\tEXPIRES")
		for _, c := range issued {
			fmt.Fprintf(w, "%s\t%s\t%s\n", c.File, c.KeyFile, c.Expires.Format(time.DateOnly))
		}
	})
}
