// Package deploy sets up a cluster on hosts that run systemd.
//
// A deployment is a directory on the operator's machine. These files are its sources:
//
//	deployment.yaml  the Settings
//	liana.yaml       the configuration of all nodes
//	backup.env       the credentials and flags of the backup service
//	ca.key           the certificate authority that issues certificates, with its private key
//	ca.pem           the certificate of the authority that the hosts trust
//	certs/           a certificate and a private key for each node
//	*.key            the API keys
//
// Write derives the other files from them, so an operator may edit the sources:
//
//	hosts/HOST/      all files of one host, and the script that installs them
//	env              the settings of the liana command
//	prometheus.yml   a scrape configuration
//
// A host never gets the key of the CA, or an API key other than that of its backup service. The nodes get
// the hashes of the API keys, so a new cluster requires a key from its first moment.
//
// # Replacing the authority
//
// ReplaceAuthority writes a new authority to ca.key, and lets the old one sign it too. Each new certificate carries
// that signature, so nodes and applications accept it whichever authority they trust. Install first gives all
// nodes their new certificates. Only then does it update ca.pem, and restart one node at a time, which also closes
// the connections of old certificates. The replacement has no other state, so it can be interrupted at any time.
package deploy

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/lianadb/liana/cmd/liana/internal/cli"
	"github.com/lianadb/liana/server/auth"
)

const settingsFile = "deployment.yaml"

// apiKeys lists the API keys of a deployment. Each is in the file NAME.key.
var apiKeys = []struct {
	name string
	role auth.Role
	// optional is true if the operator may delete the file, for example after moving it to a secret store.
	optional bool
}{
	{"admin", auth.Admin, false},
	{"app", auth.Write, true},
	{"backup", auth.Backup, false},
	{"metrics", auth.Metrics, true},
}

// Deployment is an open deployment directory.
type Deployment struct {
	dir      string // absolute
	settings Settings
}

// Create writes a new deployment to dir, which must not exist. backupEnv holds the environment variables of
// the backup service, as NAME=VALUE.
func Create(dir string, s Settings, backupEnv []string) (*Deployment, error) {
	s.ID = strings.ToLower(rand.Text())
	s.CreateCluster = true
	if err := s.validate(); err != nil {
		return nil, cli.Usagef("%v", err)
	}

	dir, err := filepath.Abs(dir)
	if err != nil {
		return nil, err
	}

	err = os.Mkdir(dir, 0o700)
	if errors.Is(err, fs.ErrExist) {
		return nil, fmt.Errorf(`%s already exists, and was not changed; to change a deployment, use `+
			`"liana deploy update"`, dir)
	}
	if err != nil {
		return nil, err
	}

	d := &Deployment{dir: dir}
	if err := d.createSources(backupEnv); err != nil {
		return nil, errors.Join(err, os.RemoveAll(dir))
	}
	if err := d.save(s); err != nil {
		return nil, errors.Join(err, os.RemoveAll(dir))
	}
	return d, nil
}

func (d *Deployment) createSources(backupEnv []string) error {
	env := "# The settings of the backup service. Add flags of \"liana backup run\" to FLAGS.\nFLAGS=\n"
	for _, variable := range backupEnv {
		name, value, _ := strings.Cut(variable, "=")
		if strings.ContainsAny(value, "'\r\n") {
			return cli.Usagef("$%s must not contain a quote or a line break", name)
		}
		env += fmt.Sprintf("%s='%s'\n", name, value)
	}

	sources := fileSet{"liana.yaml": nodeConfig, "backup.env": env}
	for _, k := range apiKeys {
		_, secret := auth.GenerateKey(auth.Key{})
		sources[k.name+".key"] = secret + "\n"
	}

	return errors.Join(sources.write(d.dir), createAuthority(d.dir))
}

// Open reads the deployment in dir.
func Open(dir string) (*Deployment, error) {
	dir, err := filepath.Abs(dir)
	if err != nil {
		return nil, err
	}

	d := &Deployment{dir: dir}
	text, err := os.ReadFile(d.path(settingsFile))
	if err != nil {
		return nil, fmt.Errorf(`%s is not a directory from "liana deploy init": %w`, dir, err)
	}

	decoder := yaml.NewDecoder(bytes.NewReader(text))
	decoder.KnownFields(true)
	if err := decoder.Decode(&d.settings); err != nil {
		return nil, fmt.Errorf("%s: %w", d.path(settingsFile), err)
	}
	if err := d.settings.validate(); err != nil {
		return nil, fmt.Errorf("%s: %w", d.path(settingsFile), err)
	}
	return d, nil
}

// Settings returns the current settings.
func (d *Deployment) Settings() Settings { return d.settings }

// Update replaces the settings, and issues a certificate for each new node. If it drops the node that runs the
// backup service, and the backups are in S3, it moves the service to the last node.
func (d *Deployment) Update(s Settings) error {
	if err := s.validate(); err != nil {
		return cli.Usagef("%v", err)
	}

	old := d.settings
	if s.BackupHost == old.BackupHost && old.isNode(s.BackupHost) && !s.isNode(s.BackupHost) {
		if s.BackupDir() != "" {
			return cli.Usagef("hosts: %s runs the backup service; choose another host with --backup-host", s.BackupHost)
		}
		s.BackupHost = s.Hosts[len(s.Hosts)-1]
	}
	if err := d.save(s); err != nil {
		return err
	}

	var errs []error
	for _, host := range slices.DeleteFunc(slices.Clone(old.Hosts), s.isNode) {
		errs = append(errs, os.RemoveAll(d.path("certs", host+".pem")), os.RemoveAll(d.path("certs", host+".key")))
	}
	return errors.Join(errs...)
}

// save writes the settings and everything that follows from them.
func (d *Deployment) save(s Settings) error {
	for _, host := range s.Hosts {
		if d.settings.isNode(host) {
			continue
		}
		if _, err := Issue(d.dir, host); err != nil {
			return err
		}
	}

	text, err := yaml.Marshal(s)
	if err != nil {
		return err
	}
	if err := (fileSet{settingsFile: string(text)}).write(d.dir); err != nil {
		return err
	}

	d.settings = s
	return d.Write()
}

// Renew issues a new certificate for every node. It keeps any further names, because clients may use them.
func (d *Deployment) Renew() ([]Certificate, error) {
	var issued []Certificate
	for _, host := range d.settings.Hosts {
		c, err := Issue(d.dir, d.certifiedNames(host)...)
		if err != nil {
			return nil, err
		}
		issued = append(issued, c)
	}
	return issued, d.Write()
}

func (d *Deployment) path(elements ...string) string {
	return filepath.Join(d.dir, filepath.Join(elements...))
}

// fileSet holds the contents of files by their relative paths.
type fileSet map[string]string

// write replaces the files in dir. Only certificates are readable by other users.
func (files fileSet) write(dir string) error {
	for name, text := range files {
		mode := os.FileMode(0o600)
		if filepath.Ext(name) == ".pem" {
			mode = 0o644
		}

		path := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
			return err
		}
		if err := cli.ReplaceFile(path, []byte(text), mode); err != nil {
			return err
		}
	}
	return nil
}
