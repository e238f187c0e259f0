package commands_test

import (
	"os"
	"strings"
	"testing"

	"github.com/lianadb/liana/cmd/liana/internal/commands/clitest"
)

func TestURLsAreNotLocalPaths(t *testing.T) {
	t.Chdir(t.TempDir())
	_, addr := clitest.StartFake(t)
	for _, line := range []string{
		"backup create URL", "backup list URL", "backup prune URL --keep 1", "backup verify URL",
		"backup verify dir --temp-dir URL", "restore URL", "restore dir --temp-dir URL", "schema put URL",
		"import edges URL", "import edges file --rejects URL", "import edges file --progress-file URL",
		"sync mysql mysql://host/db --password-file URL", "migrate verify file --repair --save-dir URL",
		"export edges --file URL", "export counters --file URL", "watch --progress-file URL",
		"status --key-file URL", "status --ca URL", "status --cert URL", "status --cert-key URL",
	} {
		schemes := []string{"gs://", "s3://"}
		isLocation := strings.HasPrefix(line, "backup") || strings.HasPrefix(line, "restore")
		if isLocation && !strings.Contains(line, "--temp-dir") {
			schemes = schemes[:1] // A backup location may be in S3.
		}
		for _, scheme := range schemes {
			r := clitest.Run(strings.Fields(strings.Replace(line, "URL", scheme+"bucket/x", 1) + " --addr " + addr)...)
			if r.Code != clitest.ExitUsage || !strings.Contains(r.Stderr, scheme+" URLs are not supported") {
				t.Errorf("%s with %s: exit code %d: %s", line, scheme, r.Code, r.Stderr)
			}
		}
	}
	if left, err := os.ReadDir("."); err != nil || len(left) > 0 {
		t.Errorf("files were created: %v, %v", left, err)
	}
}

func TestFlagsWithoutEffectAreRejected(t *testing.T) {
	_, addr := clitest.StartFake(t)
	file := clitest.WriteTempFile(t, `sources: {views: {urls: "redis://127.0.0.1:1", counter: "views:*"}}`)
	verify := "migrate verify " + file + " "
	for line, want := range map[string]string{
		verify + "--full --samples 5":                                             "samples",
		verify + "--full --trust-source":                                          "--repair",
		verify + "--full --dry-run":                                               "--repair",
		verify + "--full --save-dir dir":                                          "--repair",
		"backup list dir --s3-endpoint http://127.0.0.1:1":                        "starts with s3://",
		"schema get --cert-key key.pem":                                           "--cert",
		"import edges - --progress-file p --edge-type like --from user --to note": "standard input",
	} {
		clitest.Run(strings.Fields(line+" --addr "+addr)...).Expect(t, clitest.ExitUsage, want)
	}
}
