package harness

import (
	"strings"
	"testing"

	"github.com/spf13/cobra"
)

func TestConfigRejectsURLs(t *testing.T) {
	for _, flag := range []string{"work-dir", "lianad", "liana-addr"} {
		c, cmd := new(Config), new(cobra.Command)
		c.AddFlags(cmd, nil)
		if err := cmd.Flags().Set(flag, "s3://app:12/s3cr@bucket/x"); err != nil {
			t.Fatal(err)
		}
		err := c.Validate()
		if err == nil || !strings.Contains(err.Error(), flag) || strings.Contains(err.Error(), "s3cr") {
			t.Errorf("--%s: got %v, want an error that names the flag and hides the password", flag, err)
		}
	}
}
