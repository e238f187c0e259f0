package e2e

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus/testutil/promlint"
	"go.yaml.in/yaml/v4"

	"github.com/lianadb/liana/kv/kvtest/goldentest"
	toolsv1 "github.com/lianadb/liana/proto/liana/tools/v1"
	pb "github.com/lianadb/liana/proto/liana/v1"
	"github.com/lianadb/liana/server/testenv"
	"github.com/lianadb/liana/server/testenv/redistest"
)

// The test generates docs/reference/metrics.md from a node with every feature enabled. The dashboard, the alerts
// and the page's examples must use no other metrics. The test also renders each console page.
func TestMetricsReference(t *testing.T) {
	redis := redistest.Start(t)
	ca := newTestCA(t)
	peerTLS, err := os.ReadFile(ca.nodeConfig("node"))
	if err != nil {
		t.Fatal(err)
	}
	conf := testenv.WriteFile(t, "sink.yaml", string(peerTLS)+"sink: {redis: {addrs: '"+redis.Addr+"'}}\n")
	d := startDaemon(t, t.TempDir(), "--redis", redis.Addr, "--config", conf, "--region", "east")
	d.addLike(1, 7)
	poll.Until(t, "the change log and sink metrics appear", func() bool {
		text := d.get("/metrics")
		return strings.Contains(text, "liana_change_log_oldest") && strings.Contains(text, "liana_sink_lag")
	})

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
		&toolsv1.GetListShapeRequest{Vertex: note(7), Type: "like", Direction: pb.Direction_IN})
	if err != nil || shape.GetCount() != 1 || shape.GetPages() != 1 {
		t.Errorf("shape: %v, %v", shape, err)
	}

	// Some metrics exist only if the cluster has a standby region.
	launch(t, startArgs(t, t.TempDir(), []string{"--config", conf, "--region", "west", "--join", d.info["peer"]})...)
	var text string
	poll.Until(t, "the standby's metrics appear", func() bool {
		text = d.get("/metrics")
		return strings.Contains(text, "liana_standby_lag_seconds")
	})
	if want := fmt.Sprintf("liana_certificate_expiry_timestamp_seconds{file=%q} %g\n",
		ca.file("ca.pem"), float64(ca.cert.NotAfter.Unix())); !strings.Contains(text, want) {
		t.Errorf("the metrics lack %s", want)
	}

	problems, err := promlint.New(strings.NewReader(text)).Lint()
	if err != nil {
		t.Fatal(err)
	}
	for _, p := range problems {
		t.Errorf("%s: %s", p.Metric, p.Text)
	}

	exported := parseMetrics(text)
	preamble := goldentest.CheckReference(t, "../../docs/reference/metrics.md", metricsReference(exported))
	_, examples, _ := strings.Cut(preamble, "```promql")
	for _, query := range slices.Concat(dashboardQueries(t), alertQueries(t), []string{examples}) {
		for _, name := range regexp.MustCompile(`\b(liana|go|process)_\w+`).FindAllString(query, -1) {
			base := regexp.MustCompile(`_(bucket|sum|count)$`).ReplaceAllString(name, "")
			if exported[name].kind == "" && exported[base].kind != "histogram" {
				t.Errorf("query %s uses the unknown metric %s", query, name)
			}
		}
	}
}

type exportedMetric struct {
	kind, help string
	labels     []string
}

// parseMetrics returns the metrics of a scrape by name. It takes the labels of a metric from its first sample.
func parseMetrics(text string) map[string]exportedMetric {
	family := regexp.MustCompile(`(?m)^# HELP (\S+) (.*)\n# TYPE \S+ (\S+)\n(.*)`)
	label := regexp.MustCompile(`(\w+)="[^"]*"`)

	metrics := map[string]exportedMetric{}
	for _, f := range family.FindAllStringSubmatch(text, -1) {
		m := exportedMetric{help: f[2], kind: f[3]}
		for _, l := range label.FindAllStringSubmatch(f[4], -1) {
			if l[1] != "le" { // This is the bound of a histogram's bucket.
				m.labels = append(m.labels, "`"+l[1]+"`")
			}
		}
		metrics[f[1]] = m
	}
	return metrics
}

// metricSections divides the reference. A metric belongs to the first section whose pattern matches its name
// after "liana_".
var metricSections = []struct{ pattern, title, introduction string }{
	{"grpc|key|limit|mutations", "Requests", "A node counts the requests that clients send to it."},
	{"admission", "Admission control", "An item is one edge mutation or one write to a counter."},
	{"resp", "Redis protocol", "These metrics cover the port `resp_addr`."},
	{"shard|change_log", "Shards", "A node reports the replicas that it stores."},
	{"reads|peer", "Traffic between nodes", "A node forwards the requests that its own replicas cannot serve."},
	{"cache", "Cache", "Without `redis.addrs`, a node has only the metrics of its copies of counts and of\n" +
		"the change logs that it follows."},
	{"sink", "Sink", "These metrics exist only with a sink. A node reports the gauges of the shards that it leads."},
	{"store", "Storage engines", "A node has one engine for its data and one for its Raft logs."},
	{"backup", "Backups", "Every node reports the state of the cluster's [backups](../backup.md)."},
	{"scrub", "Scrubs", "A scrub checks and repairs all data. A clean `liana check --cluster` counts as one."},
	{"", "Node and cluster", "See also the [health conditions](health.md)."},
}

func metricsReference(metrics map[string]exportedMetric) string {
	var page strings.Builder
	remaining := slices.Sorted(maps.Keys(metrics))
	for _, s := range metricSections {
		fmt.Fprintf(&page, "\n## %s\n\n%s\n\n", s.title, s.introduction)
		page.WriteString("| Name | Type | Labels | Description |\n|---|---|---|---|\n")

		inSection := regexp.MustCompile("^liana_(" + s.pattern + ")").MatchString
		for _, name := range remaining {
			if inSection(name) {
				m := metrics[name]
				page.WriteString(goldentest.TableRow("`"+name+"`", m.kind, strings.Join(m.labels, ", "), m.help))
			}
		}
		remaining = slices.DeleteFunc(remaining, inSection)
	}
	return page.String()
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

// dashboardQueries returns the PromQL expressions of the Grafana dashboard.
func dashboardQueries(t *testing.T) (queries []string) {
	t.Helper()
	text, err := os.ReadFile("../../deploy/monitoring/grafana.json")
	if err != nil {
		t.Fatal(err)
	}
	var dashboard struct {
		Panels []struct{ Targets []struct{ Expr string } }
	}
	if err := json.Unmarshal(text, &dashboard); err != nil || len(dashboard.Panels) == 0 {
		t.Fatalf("deploy/monitoring/grafana.json: %d panels, %v", len(dashboard.Panels), err)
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
	text, err := os.ReadFile("../../deploy/monitoring/alerts.yml")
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
		t.Fatalf("deploy/monitoring/alerts.yml: %d groups, %v", len(file.Groups), err)
	}
	for _, r := range file.Groups[0].Rules {
		if r.Alert == "" || r.Expr == "" || r.Labels["severity"] == "" || r.Annotations.Summary == "" ||
			r.Annotations.Description == "" {
			t.Errorf("deploy/monitoring/alerts.yml: incomplete: %+v", r)
		}
		queries = append(queries, r.Expr)
	}
	return queries
}
