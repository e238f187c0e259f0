package kafkatest

import (
	"crypto/sha256"
	_ "embed"
	"fmt"

	"github.com/lianadb/liana/server/testenv"
)

//go:embed pom.xml
var pom string

// install returns a cached directory with the broker's libraries in lib and a formatted data
// directory in data. It creates the directory if necessary.
func install() (string, error) {
	format := []string{"format", "--config", "server.properties", "--cluster-id", "bGlhbmEta2Fma2EtdGVzdA"}
	for _, mechanism := range []string{"SCRAM-SHA-256", "SCRAM-SHA-512"} {
		format = append(format, "--add-scram", fmt.Sprintf("%s=[name=%s,password=%s]", mechanism, User, Password))
	}
	name := fmt.Sprintf("kafka-%.8x", sha256.Sum256(fmt.Append(nil, pom, format)))
	return testenv.Cached(name, func(dir string) error {
		// Formatting stores no addresses.
		if err := writeConfig(dir, "127.0.0.1:1", "127.0.0.1:2", 1, []string{"127.0.0.1:3"}); err != nil {
			return err
		}
		if err := testenv.DownloadJars(dir, pom); err != nil {
			return err
		}
		return testenv.Run(dir, testenv.JavaCommand(dir, "kafka.tools.StorageTool", format...)...)
	})
}
