package e2e

import (
	"fmt"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/lianadb/liana/server/testenv"
)

// renderChart runs helm template. values names a file in the chart's ci directory. The tests that install the
// chart are in tests/containers.
func renderChart(t *testing.T, values string, args ...string) (string, error) {
	t.Helper()
	testenv.Integration(t)

	cmd := exec.Command(testenv.Program(t, "helm"), "template", "liana", ".",
		"--namespace", "social", "--kube-version", "1.30.0", "--values", "ci/"+values)
	cmd.Args = append(cmd.Args, args...)
	cmd.Dir = "../../deploy/helm"

	out, err := cmd.CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("%w: %s", err, out)
	}
	return string(out), nil
}

func TestHelmChartRendersValues(t *testing.T) {
	for _, c := range []struct {
		values, set, template string
		want, unwanted        []string
	}{
		{
			values: "full.yaml", template: "storage.yaml",
			set: "storage.serviceAccountName=,backup.serviceAccountName=bucket,env[0].name=AWS_REGION,env[0].value=own",
			want: []string{
				"--memory=512MiB", "--await-init", "/readyz?caught_up", `serviceAccountName: "bucket"`,
				`{"name":"s3","optional":true}`, `{"name":"AWS_REGION","value":"own"}`, `"environment"`,
			},
			unwanted: []string{"us-east-1"},
		},
		{values: "full.yaml", template: "gateway.yaml", unwanted: []string{"AWS_", `"s3"`, "clusterIP: None"}},
		{
			values: "full.yaml", template: "gateway.yaml",
			want: []string{"grpc, appProtocol: tls", "http, appProtocol: tls"},
		},
		{
			values: "full.yaml", template: "storage.yaml",
			want: []string{"grpc, appProtocol: tls", "http, appProtocol: tls"},
		},
		{values: "minimal.yaml", template: "gateway.yaml", unwanted: []string{"appProtocol"}},
		{
			values: "full.yaml", template: "backup.yaml", set: "backup.addressingStyle=virtual",
			want: []string{"LIANA_S3_ADDRESSING_STYLE"},
		},
		{values: "full.yaml", template: "backup.yaml", want: []string{"--retain=1s"}, unwanted: []string{"admin"}},
		{
			values: "full.yaml", template: "configmap.yaml",
			want: []string{"hosts: liana.example.com,liana,", ",liana-storage-2.liana-storage.social.svc,"},
		},
		{
			values: "full.yaml", template: "servicemonitor.yaml",
			want: []string{"port: http", "scheme: https", "serverName: liana.social.svc", `"name":"metrics"`},
		},
		{values: "zones.yaml", template: "configmap.yaml", want: []string{"require_zone: true"}},
		{values: "standby.yaml", template: "networkpolicy.yaml", want: []string{"10.1.0.0/16", `"backup"`}},
	} {
		out, err := renderChart(t, c.values, "--set", c.set, "--show-only", "templates/"+c.template)
		if err != nil {
			t.Fatal(err)
		}

		for _, text := range c.want {
			if !strings.Contains(out, text) {
				t.Errorf("%s lacks %q:\n%s", c.template, text, out)
			}
		}
		for _, text := range c.unwanted {
			if strings.Contains(out, text) {
				t.Errorf("%s contains %q:\n%s", c.template, text, out)
			}
		}
	}
}

func TestHelmChartRestartsPodsOnlyForTheirOwnSettings(t *testing.T) {
	storagePods := func(set string) string {
		out, err := renderChart(t, "full.yaml", "--set", set, "--show-only", "templates/storage.yaml")
		if err != nil {
			t.Fatal(err)
		}
		return regexp.MustCompile(`(?s)\n  template:.*`).FindString(out)
	}

	before := storagePods("storage.replicas=3")
	if before != storagePods("storage.replicas=5,gateway.replicas=9,gateway.config.log_level=debug,backup.retain=2h") {
		t.Error("scaling or a setting of another component restarts the storage pods")
	}
	if before == storagePods("config.log_level=debug") {
		t.Error("a new configuration does not restart the storage pods")
	}
}

func TestHelmChartRejectsInvalidValues(t *testing.T) {
	for _, c := range []struct{ values, set, want string }{
		{"full.yaml", "storage.replica=3", "replica"},
		{"full.yaml", "storage.memory=4G", "memory"},
		{"full.yaml", "storage.replicas=2", "must be at least replication (3)"},
		{"full.yaml", "gateway.memory=256Mi", "at least 256 MiB"},
		{"full.yaml", "tls.peerSecret=", "set insecure=true"},
		{"full.yaml", "config.cluster.join=a", "config.cluster.join is set by the chart"},
		{"full.yaml", "config.cluster.await_init=false", "config.cluster.await_init is set by the chart"},
		{"full.yaml", "storage.config.memory=1GiB", "use the value storage.memory"},
		{"full.yaml", "backup.location=", "backup.location is required"},
		{"full.yaml", "backup.keySecret.name=", "backup role"},
		{"full.yaml", "backup.retain=7d", "retain"},
		{"full.yaml", "serviceMonitor.keySecret.name=", "metrics role"},
		{"standby.yaml", "region=", "join requires region"},
		{"standby.yaml", "region=us west", "region"},
		{"standby.yaml", "config.cluster.region=west", "use the value region"},
		{"standby.yaml", "join={east.example}", "join"},
		{"standby.yaml", "networkPolicy.peers=null", "networkPolicy.peers is required"},
		{"standby.yaml", "clusterDomain=east.example", "both regions have the same pod names"},
	} {
		if _, err := renderChart(t, c.values, "--set", c.set); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: got %v, want an error with %q", c.set, err, c.want)
		}
	}
}
