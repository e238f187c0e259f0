package health

import (
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/lianadb/liana/kv/kvtest/goldentest"
)

// The test generates docs/reference/health.md from the comments of the conditions. It also checks that every
// condition has an alert.
func TestHealthReference(t *testing.T) {
	source, err := os.ReadFile("conditions.go")
	if err != nil {
		t.Fatal(err)
	}
	rules, err := os.ReadFile("../../deploy/monitoring/alerts.yml")
	if err != nil {
		t.Fatal(err)
	}

	for _, m := range regexp.MustCompile(`Condition = "(\w+)"`).FindAllStringSubmatch(string(source), -1) {
		if !slices.Contains(Conditions(), Condition(m[1])) {
			t.Errorf("Conditions omits %s", m[1])
		}
	}

	var page strings.Builder
	page.WriteString("\n## Conditions\n\nThe most severe conditions come first.\n")
	for _, c := range Conditions() {
		comment := goldentest.CommentAbove(t, string(source), fmt.Sprintf("Condition = %q", c))
		_, meaning, ok := strings.Cut(comment, " means that ")
		if !ok {
			t.Fatalf(`the comment of %s must start with "NAME means that"`, c)
		}

		var alerts []string
		rule := regexp.MustCompile(`alert: (\w+)\n.*liana_health_problems\{condition="` + string(c) + `"\}`)
		for _, m := range rule.FindAllStringSubmatch(string(rules), -1) {
			alerts = append(alerts, "`"+m[1]+"`")
		}
		if len(alerts) == 0 {
			t.Errorf("deploy/monitoring/alerts.yml has no alert for %s", c)
		}

		fmt.Fprintf(&page, "\n### %s\n\nState: **%s**. Alerts: %s.\n\n%s\n",
			c, c.State(), strings.Join(alerts, ", "), strings.ToUpper(meaning[:1])+meaning[1:])
	}
	goldentest.CheckReference(t, "../../docs/reference/health.md", page.String())
}
