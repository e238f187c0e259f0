package arch

import (
	"go/ast"
	"go/parser"
	"go/scanner"
	"go/token"
	"go/types"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"
)

const (
	hiddenStatement = "the condition does not test the initializer: put the initializer on its own line"
	mixedCondition  = "&& inside ||: name the condition, or split it into early returns"
)

// findDenseCode calls report for each place in a file that does several things at once.
func findDenseCode(file *ast.File, report func(n ast.Node, problem string)) {
	ast.Inspect(file, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.IfStmt:
			if isHidden(n.Init, n.Cond) {
				report(n, hiddenStatement)
			}
		case *ast.SwitchStmt:
			if isHidden(n.Init, switchConditions(n)...) {
				report(n, hiddenStatement)
			}
		case *ast.TypeSwitchStmt:
			if isHidden(n.Init, n.Assign) {
				report(n, hiddenStatement)
			}
		case *ast.BinaryExpr:
			if n.Op == token.LOR && slices.ContainsFunc([]ast.Expr{n.X, n.Y}, isConjunction) {
				report(n, mixedCondition)
			}
		}
		return true
	})
}

// isConjunction ignores parentheses, because they do not say what a condition means.
func isConjunction(e ast.Expr) bool {
	binary, ok := ast.Unparen(e).(*ast.BinaryExpr)
	return ok && binary.Op == token.LAND
}

// switchConditions returns the expressions that decide which case runs.
func switchConditions(s *ast.SwitchStmt) []ast.Node {
	var conditions []ast.Node
	if s.Tag != nil {
		conditions = append(conditions, s.Tag)
	}
	for _, clause := range s.Body.List {
		for _, e := range clause.(*ast.CaseClause).List {
			conditions = append(conditions, e)
		}
	}
	return conditions
}

// isHidden reports whether the conditions test nothing that an initializer assigns. Such an
// initializer always runs, but a reader takes it for a part of the condition.
func isHidden(initializer ast.Stmt, conditions ...ast.Node) bool {
	var assigned []ast.Expr
	switch s := initializer.(type) {
	case nil:
		return false
	case *ast.AssignStmt:
		assigned = s.Lhs
	case *ast.IncDecStmt:
		assigned = []ast.Expr{s.X}
	}
	for _, target := range assigned {
		for _, condition := range conditions {
			if mentions(condition, types.ExprString(target)) {
				return false
			}
		}
	}
	return true
}

// mentions reports whether n contains an expression such as "x" or "s.rows[i]".
func mentions(n ast.Node, expression string) bool {
	found := false
	ast.Inspect(n, func(n ast.Node) bool {
		if e, ok := n.(ast.Expr); ok && types.ExprString(e) == expression {
			found = true
		}
		if selector, ok := n.(*ast.SelectorExpr); ok {
			// The field in s.x is not the variable x.
			found = found || mentions(selector.X, expression)
			return false
		}
		return !found
	})
	return found
}

func TestNoDenseCode(t *testing.T) {
	sourceFiles(t, func(path string, content []byte) {
		if !strings.HasSuffix(path, ".go") {
			return
		}
		fset := token.NewFileSet()
		file, err := parser.ParseFile(fset, path, content, parser.SkipObjectResolution)
		if err != nil {
			t.Error(err)
			return
		}
		findDenseCode(file, func(n ast.Node, problem string) {
			t.Errorf("%s: %s", fset.Position(n.Pos()), problem)
		})
	})
}

func TestFindDenseCode(t *testing.T) {
	for _, test := range []struct{ code, want string }{
		{"if x = f(); ok {}", hiddenStatement},
		{"if x := f(); ok { use(x) }", hiddenStatement},
		{"if x += 2; ok {}", hiddenStatement},
		{"if x++; ok {}", hiddenStatement},
		{"if f(); ok {}", hiddenStatement},
		{"if x = f(); s.x {}", hiddenStatement},
		{"if s.x = f(); s.y {}", hiddenStatement},
		{"if ok {} else if x = f(); done {}", hiddenStatement},
		{"switch x = f(); y {}", hiddenStatement},
		{"switch x = f(); { case ok: use(x) }", hiddenStatement},
		{"switch x = f(); y.(type) {}", hiddenStatement},
		{"if x, err = f(); err != nil {}", ""},
		{"if s.rows[i] = f(); s.rows[i].empty() {}", ""},
		{"if x++; x > limit {}", ""},
		{"switch x := f(); x {}", ""},
		{"switch x := f(); { case ok, x > 0: }", ""},
		{"switch x := f(); y := x.(type) {}", ""},

		{"if a && b || c {}", mixedCondition},
		{"if a || (b && c) {}", mixedCondition},
		{"for a ||\n b && c {}", mixedCondition},
		{"return f(a || b && c || d)", mixedCondition},
		{"if a || b || c {}", ""},
		{"if a && (b || c) {}", ""},
		{"if a || f(b && c) {}", ""},
	} {
		source := "package p; func _() { " + test.code + " }"
		file, err := parser.ParseFile(token.NewFileSet(), "", source, parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		got := ""
		findDenseCode(file, func(_ ast.Node, problem string) { got += problem })
		if got != test.want {
			t.Errorf("%s: got %q, want %q", test.code, got, test.want)
		}
	}
}

const maxLineWidth = 120

// A tab counts as four columns. Generated code and raw strings, such as SQL, are exempt.
func TestLinesAreShort(t *testing.T) {
	sourceFiles(t, func(file string, content []byte) {
		if !strings.HasSuffix(file, ".go") || strings.Contains(file, ".pb.") {
			return
		}
		fset, exempt := token.NewFileSet(), map[int]bool{}
		var s scanner.Scanner
		s.Init(fset.AddFile(file, -1, len(content)), content, nil, 0)
		for pos, tok, text := s.Scan(); tok != token.EOF; pos, tok, text = s.Scan() {
			if tok == token.STRING && text[0] == '`' {
				for i := range strings.Count(text, "\n") + 1 {
					exempt[fset.Position(pos).Line+i] = true
				}
			}
		}
		for i, line := range strings.Split(string(content), "\n") {
			if n := utf8.RuneCountInString(line) + 3*strings.Count(line, "\t"); n > maxLineWidth && !exempt[i+1] {
				t.Errorf("%s:%d has %d columns, the limit is %d", file, i+1, n, maxLineWidth)
			}
		}
	})
}
