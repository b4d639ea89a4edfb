package arch

import (
	"go/ast"
	"go/token"
	"go/types"
	"slices"
	"strings"
	"testing"
)

// maxAssigned is the most values that one statement assigns side by side.
const maxAssigned = 2

// The rules keep one step on one line. They do not apply to tests.
func TestEachLineIsOneStep(t *testing.T) {
	for _, f := range programFiles(t) {
		ast.Inspect(f.syntax, func(n ast.Node) bool {
			if problem := denseStyle(n); problem != "" {
				t.Errorf("%s:%d: %s", f.path, f.lineOf(n), problem)
			}
			return true
		})
	}
}

// denseStyle returns the rule that a node breaks, or "".
func denseStyle(n ast.Node) string {
	switch n := n.(type) {
	case *ast.IfStmt:
		if hasEffect(n.Init) {
			return "an if may declare what it tests, or set err; move this step to a line of its own"
		}
	case *ast.SwitchStmt:
		if hasEffect(n.Init) {
			return "a switch may declare what it tests, or set err; move this step to a line of its own"
		}
	case *ast.AssignStmt:
		if len(n.Rhs) > maxAssigned {
			return "write one assignment a line"
		}
	case *ast.BinaryExpr:
		if (n.Op == token.EQL || n.Op == token.NEQ) && (isOr(n.X) || isOr(n.Y)) {
			return "this cmp.Or hides a condition; write both comparisons"
		}
	case *ast.CallExpr:
		if isOr(n) && slices.ContainsFunc(n.Args, isAddress) {
			return "this cmp.Or hides a check for nil; write it as an if"
		}
		if isOr(n) && slices.ContainsFunc(n.Args[1:], mayHaveEffect) {
			return "cmp.Or runs all its calls, even after the first has failed; check each result"
		}
	}
	return ""
}

func isOr(e ast.Expr) bool {
	call, isCall := e.(*ast.CallExpr)
	return isCall && types.ExprString(call.Fun) == "cmp.Or"
}

func isAddress(e ast.Expr) bool {
	unary, isUnary := e.(*ast.UnaryExpr)
	return isUnary && unary.Op == token.AND
}

// hasEffect reports whether the first statement of an if or switch does more than
// declare variables or set err.
func hasEffect(init ast.Stmt) bool {
	assign, isAssign := init.(*ast.AssignStmt)
	switch {
	case init == nil:
		return false
	case !isAssign:
		return true
	case assign.Tok == token.DEFINE:
		return false
	}
	return slices.ContainsFunc(assign.Lhs, func(target ast.Expr) bool {
		name := types.ExprString(target)
		return name != "err" && name != "_"
	})
}

// pureCalls may be later arguments of cmp.Or.
var pureCalls = []string{
	"cmp.Compare", "bytes.Compare", "strings.Compare", "fmt.Sprint", "fmt.Sprintf", "errors.New", "fmt.Errorf",
	"len", "min", "max", "int", "int64", "uint64", "float64", "string",
}

func mayHaveEffect(e ast.Expr) bool {
	call, isCall := e.(*ast.CallExpr)
	return isCall && !slices.Contains(pureCalls, types.ExprString(call.Fun))
}

// Package term escapes text from outside. The help has none.
func TestCommandsPrintThroughPackageTerm(t *testing.T) {
	for _, f := range programFiles(t) {
		if f.pkg() != "cmd/internal/cli" || f.path == "cmd/internal/cli/help.go" {
			continue
		}
		for n := range ast.Preorder(f.syntax) {
			if call, ok := n.(*ast.CallExpr); ok && strings.HasPrefix(types.ExprString(call.Fun), "fmt.Fprint") {
				t.Errorf("%s:%d: use term.Fprintf or term.Fprintln", f.path, f.lineOf(n))
			}
		}
	}
}
