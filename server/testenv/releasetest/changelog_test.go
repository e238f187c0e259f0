package releasetest

import "testing"

func TestOnlyARowWithAStepExcusesABreak(t *testing.T) {
	const mark = "<!-- breaks 01234567 README.md:9 -->"
	for changelog, want := range map[string]string{
		"# Changes\n| It asks. " + mark + " | Add `--yes`. |\n":               "Add `--yes`.",
		"| It asks. " + mark + " | |\n":                                       "",
		"| It asks. | " + mark + " |\n":                                       "",
		"It asks. " + mark + " Add `--yes`.\n":                                "",
		"| It asks. <!-- breaks 01234567 README.md:90 --> | Add `--yes`. |\n": "",
		"| It asks. <!-- breaks 89abcdef README.md:9 --> | Add `--yes`. |\n":  "",
	} {
		if got := upgradeStep(changelog, mark); got != want {
			t.Errorf("%q has the step %q, want %q", changelog, got, want)
		}
	}
}
