// Package released contains only tests. They compare this tree with the released commit, whose formats must stay
// readable and whose clients and examples must keep working.
//
// Two more guards use that commit. Package e2e upgrades its servers, and package arch runs the commands in its
// guides. docs/development.md#keep-the-promises describes all of them.
package released
