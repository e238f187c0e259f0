package deploy

import (
	_ "embed" // for the files of the hosts
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"strings"

	"github.com/lianadb/liana/server/auth"
)

var (
	//go:embed files/liana.yaml
	nodeConfig string
	//go:embed files/lianad.service
	nodeUnit string
	//go:embed files/liana-backup.service
	backupUnit string
	//go:embed files/install.sh
	installScript string
)

const derivedHeader = "# \"liana deploy\" writes this file from deployment.yaml, and replaces any changes.\n"

const operatorEnv = derivedHeader + `export LIANA_ADDR=%s
export LIANA_CA=%s
export LIANA_KEY_FILE=%s
unset LIANA_KEY
`

const scrapeConfig = derivedHeader + `scrape_configs:
  - job_name: liana
    scheme: https
    tls_config: {ca_file: ca.pem}
    authorization: {credentials_file: metrics.key}
    static_configs:
      - targets: ["%s"]
`

// Write replaces the derived files. It changes none if a source is invalid.
func (d *Deployment) Write() error {
	s := d.settings
	keys, err := d.hashedKeys()
	if err != nil {
		return err
	}

	files := fileSet{
		"env": fmt.Sprintf(operatorEnv,
			shellQuote(s.clientAddrs()), shellQuote(d.path("ca.pem")), shellQuote(d.path("admin.key"))),
		"prometheus.yml": fmt.Sprintf(scrapeConfig, strings.Join(s.addrs(httpPort), `", "`)),
	}
	for _, host := range s.AllHosts() {
		own, err := d.hostFiles(host, keys)
		if err != nil {
			return err
		}
		for name, text := range own {
			files["hosts/"+host+"/"+name] = text
		}
	}

	if err := os.RemoveAll(d.path("hosts")); err != nil {
		return err
	}
	return files.write(d.dir)
}

// hashedKeys returns the file for auth.initial_keys_file. It follows the key files, so a restored cluster
// accepts the keys that have replaced the first ones.
func (d *Deployment) hashedKeys() (string, error) {
	var keys []auth.Key
	for _, k := range apiKeys {
		path := d.path(k.name + ".key")
		info, err := os.Stat(path)
		if k.optional && errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return "", err
		}

		secret, err := os.ReadFile(path)
		if err != nil {
			return "", err
		}

		key := auth.Key{Name: k.name, Role: k.role, Created: info.ModTime().Unix()}
		key = key.WithSecret(strings.TrimSpace(string(secret)))
		if !auth.ValidID(key.ID) {
			return "", fmt.Errorf(`%s must contain a key from "liana key create"`, path)
		}
		keys = append(keys, key)
	}

	text, err := auth.Encode(keys)
	return string(text), err
}

// hostFiles returns everything that install.sh needs on a host.
func (d *Deployment) hostFiles(host, keys string) (fileSet, error) {
	s := d.settings
	files := fileSet{
		"install.sh": installScript,
		"host.env":   fmt.Sprintf("HOST=%s\nBACKUP_DIR=%s\n", host, s.BackupDir()),
		"id":         s.ID + "\n",
	}
	// The contents of each source are appended to the file that is its key.
	sources := map[string]string{"ca.pem": "ca.pem"}

	if s.isNode(host) {
		if err := d.checkCertificate(host); err != nil {
			return nil, fmt.Errorf(`the certificate of %s is unusable; run "liana deploy renew": %w`, host, err)
		}

		files["lianad.service"] = nodeUnit
		files["lianad.env"] = s.nodeEnv(host)
		files["join.env"] = s.joinEnv()
		files["keys.json"] = keys
		sources["liana.yaml"] = "liana.yaml"
		sources["node.pem"] = "certs/" + host + ".pem"
		sources["node.key"] = "certs/" + host + ".key"
	}

	if host == s.BackupHost {
		files["liana-backup.service"] = backupUnit
		files["location.conf"] = s.locationDropIn()
		files["backup.env"] = fmt.Sprintf("%sLOCATION=%s\nLIANA_ADDR=%s\n",
			derivedHeader, s.BackupLocation, s.clientAddrs())
		sources["backup.env"] = "backup.env"
		sources["backup.key"] = "backup.key"
	}

	for name, source := range sources {
		text, err := os.ReadFile(d.path(source))
		if err != nil {
			return nil, err
		}
		files[name] += string(text)
	}
	return files, nil
}

// joinEnv returns the flags that matter only while a node's data directory is empty, so changing them needs no
// restart. Even a single node waits, because its empty directory may be a lost disk.
func (s Settings) joinEnv() string {
	return fmt.Sprintf("%sJOIN=--await-init --replication %d --join %s\n",
		derivedHeader, min(replication, len(s.Hosts)), strings.Join(s.addrs(peerPort), ","))
}

// nodeEnv returns the other flags of a node.
func (s Settings) nodeEnv(host string) string {
	addr := func(port string) string { return net.JoinHostPort(host, port) }
	flags := fmt.Sprintf("--grpc-addr %s --http-addr %s --resp-addr %s --peer-addr %s %s",
		addr(grpcPort), addr(httpPort), addr(respPort), addr(peerPort), s.Flags[host])

	return fmt.Sprintf("%sFLAGS=%s\n", derivedHeader, strings.TrimSpace(flags))
}

// locationDropIn returns the settings that give the backup service access to its directory, if it has one.
func (s Settings) locationDropIn() string {
	if s.BackupDir() == "" {
		return derivedHeader
	}
	return derivedHeader + fmt.Sprintf("[Unit]\nRequiresMountsFor=%[1]s\n\n[Service]\nReadWritePaths=%[1]s\n",
		s.BackupDir())
}

func shellQuote(text string) string { return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'" }
