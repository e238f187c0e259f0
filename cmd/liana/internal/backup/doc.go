// Package backup defines the commands backup, restore and undo. The format of a backup is defined in kv/backup.
package backup
