package router

import "testing"

func TestHedgeBudgetAllowsFivePercent(t *testing.T) {
	var budget hedgeBudget
	for range 10_000 { // A quiet period must not save up more than one burst.
		budget.earn(1)
	}
	hedges := 0
	for range 10_000 {
		if budget.spend(1) {
			hedges++
		}
		budget.earn(1)
	}
	if steady := hedges - maxHedgeBurst; steady < 490 || steady > 500 {
		t.Errorf("got %d hedges after the burst, want about 500", steady)
	}
}
