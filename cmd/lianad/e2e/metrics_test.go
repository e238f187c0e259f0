package e2e

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus/testutil/promlint"
	"go.yaml.in/yaml/v3"

	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/testenv"
	"github.com/lianadb/liana/server/testenv/redistest"
)

// A node with every feature enabled exports exactly the metrics in docs/metrics.md, and the
// dashboard and alerts use no others. The test also renders each console page.
func TestMetricsMatchDocsDashboardAndAlerts(t *testing.T) {
	redis := redistest.Start(t)
	ca := newTestCA(t)
	peerTLS, err := os.ReadFile(ca.nodeConfig("node"))
	if err != nil {
		t.Fatal(err)
	}
	conf := testenv.WriteFile(t, "sink.yaml", string(peerTLS)+"sink: {redis: {addrs: '"+redis.Addr+"'}}\n")
	d := startDaemon(t, t.TempDir(), "--redis", redis.Addr, "--config", conf)
	d.addLike(1, 7)
	poll.Until(t, "the change log and sink metrics appear", func() bool {
		text := d.get("/metrics")
		return strings.Contains(text, "liana_change_log_oldest") && strings.Contains(text, "liana_sink_lag")
	})
	text := d.get("/metrics")
	if want := fmt.Sprintf("liana_certificate_expiry_timestamp_seconds{file=%q} %g\n",
		ca.file("ca.pem"), float64(ca.cert.NotAfter.Unix())); !strings.Contains(text, want) {
		t.Errorf("the metrics lack %s", want)
	}
	// This holds the metric types by name. TestStandbyHealth covers the metrics that need a standby region.
	exported := map[string]string{"liana_standby_ready": "gauge", "liana_standby_lag_seconds": "gauge"}
	for _, m := range regexp.MustCompile(`(?m)^# TYPE (\S+) (\S+)$`).FindAllStringSubmatch(text, -1) {
		exported[m[1]] = m[2]
	}
	compareWithDocument(t, exported)
	problems, err := promlint.New(strings.NewReader(text)).Lint()
	if err != nil {
		t.Fatal(err)
	}
	for _, p := range problems {
		t.Errorf("%s: %s", p.Metric, p.Text)
	}
	for _, query := range append(dashboardQueries(t), alertQueries(t)...) {
		for _, name := range regexp.MustCompile(`\b(liana|go|process)_\w+`).FindAllString(query, -1) {
			base := regexp.MustCompile(`_(bucket|sum|count)$`).ReplaceAllString(name, "")
			if exported[name] == "" && exported[base] != "histogram" {
				t.Errorf("query %s uses the unknown metric %s", query, name)
			}
		}
	}
	for _, path := range []string{"", "jobs", "caches", "hot", "explore?vertex=note:7&list=like:in"} {
		page := d.get("/console/" + path)
		if !strings.Contains(page, "</html>") || strings.Contains(page, `class="problem"`) {
			t.Errorf("/console/%s: %s", path, page)
		}
	}
	if page := d.get("/console/explore?vertex=note:7&list=like:in"); !strings.Contains(page, "user:1<") {
		t.Errorf("the explorer does not show the edge: %s", page)
	}
	shape, err := d.activity.GetListShape(testCtx(t),
		&pb.GetListShapeRequest{Vertex: note(7), Type: "like", Direction: pb.Direction_IN})
	if err != nil || shape.GetCount() != 1 || shape.GetPages() != 1 {
		t.Errorf("shape: %v, %v", shape, err)
	}
}

// promtool parses every query of the dashboard. It also evaluates those of the backups, which must not
// show the time since 1970 as a lag.
func TestDashboardQueriesAreValid(t *testing.T) {
	promtool := testenv.Program(t, "promtool")
	variables := strings.NewReplacer("$__rate_interval", "1m", "$node", ".*")
	rules, tests := "groups:\n- name: dashboard\n  rules:\n", "tests:\n"
	for i, query := range dashboardQueries(t) {
		rules += fmt.Sprintf("  - {record: query%d, expr: %q}\n", i, variables.Replace(query))
		if metric := regexp.MustCompile(`liana_backup_\w+`).FindString(query); metric != "" {
			tests += fmt.Sprintf(`
- interval: 1m
  input_series: [{series: '%[1]s{instance="a"}', values: 0 0 100}, {series: '%[1]s{instance="b"}', values: 0 0 90}]
  promql_expr_test:
  - {expr: %[2]q, eval_time: 1m, exp_samples: []}
  - {expr: %[2]q, eval_time: 2m, exp_samples: [{labels: "{}", value: 20}]}
`, metric, query)
		}
	}
	for _, topic := range []string{"health_", "admission_", "sink_", "backup_last_", "backup_archive_"} {
		if !strings.Contains(rules, "liana_"+topic) {
			t.Errorf("the dashboard shows no metric liana_%s*", topic)
		}
	}
	for command, text := range map[string]string{"check": rules, "test": tests} {
		out, err := exec.Command(promtool, command, "rules", testenv.WriteFile(t, "input.yml", text)).CombinedOutput()
		if err != nil {
			t.Errorf("promtool %s: %v\n%s", command, err, out)
		}
	}
}

func compareWithDocument(t *testing.T, exported map[string]string) {
	t.Helper()
	doc, err := os.ReadFile("../../../docs/metrics.md")
	if err != nil {
		t.Fatal(err)
	}
	rows := map[string]string{}
	for _, m := range regexp.MustCompile("(?m)^\\| `(liana_\\w+)` \\| (\\w+) \\|").FindAllStringSubmatch(string(doc),
		-1) {
		rows[m[1]] = m[2]
	}
	for name, kind := range exported {
		if strings.HasPrefix(name, "liana_") && rows[name] != kind {
			t.Errorf("%s is a %s, but docs/metrics.md lists it as %q", name, kind, rows[name])
		}
	}
	for name := range rows {
		if exported[name] == "" {
			t.Errorf("docs/metrics.md lists %s, which the node does not export", name)
		}
	}
}

// dashboardQueries returns the PromQL expressions of the Grafana dashboard.
func dashboardQueries(t *testing.T) (queries []string) {
	t.Helper()
	text, err := os.ReadFile("../../../docs/grafana.json")
	if err != nil {
		t.Fatal(err)
	}
	var dashboard struct {
		Panels []struct{ Targets []struct{ Expr string } }
	}
	if err := json.Unmarshal(text, &dashboard); err != nil || len(dashboard.Panels) == 0 {
		t.Fatalf("docs/grafana.json: %d panels, %v", len(dashboard.Panels), err)
	}
	for _, p := range dashboard.Panels {
		for _, target := range p.Targets {
			queries = append(queries, target.Expr)
		}
	}
	return queries
}

func alertQueries(t *testing.T) (queries []string) {
	t.Helper()
	text, err := os.ReadFile("../../../docs/alerts.yml")
	if err != nil {
		t.Fatal(err)
	}
	var file struct {
		Groups []struct {
			Rules []struct {
				Alert, Expr string
				Labels      map[string]string
				Annotations struct{ Summary, Description string }
			}
		}
	}
	if err := yaml.Unmarshal(text, &file); err != nil || len(file.Groups) != 1 {
		t.Fatalf("docs/alerts.yml: %d groups, %v", len(file.Groups), err)
	}
	for _, r := range file.Groups[0].Rules {
		if r.Alert == "" || r.Expr == "" || r.Labels["severity"] == "" || r.Annotations.Summary == "" ||
			r.Annotations.Description == "" {
			t.Errorf("docs/alerts.yml: incomplete: %+v", r)
		}
		queries = append(queries, r.Expr)
	}
	return queries
}
