// Package admin defines the commands that deploy, operate and monitor a cluster.
package admin
