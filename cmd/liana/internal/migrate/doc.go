// Package migrate defines the commands that move data between Liana and other systems: migrate, import, export
// and sync.
package migrate
