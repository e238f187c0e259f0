package resp

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/lianadb/liana/graph"
)

// planInfo handles INFO [section ...].
func planInfo(p *planner, args [][]byte) {
	var wanted []string
	for _, a := range args[1:] {
		wanted = append(wanted, lower(a))
	}
	p.addReply(func(c *conn, _ *pendingReply, _ []graph.EditResult) { c.w.verbatim(c.server.info(wanted)) })
}

type infoSection struct {
	name  string
	lines []string
}

func (s *Server) info(wanted []string) string {
	all := len(wanted) == 0
	for _, w := range wanted {
		all = all || w == "all" || w == "default" || w == "everything"
	}

	var b strings.Builder
	for _, sec := range s.infoSections() {
		if !all && !slices.Contains(wanted, strings.ToLower(sec.name)) {
			continue
		}

		if b.Len() > 0 {
			b.WriteString("\r\n")
		}
		fmt.Fprintf(&b, "# %s\r\n", sec.name)
		for _, l := range sec.lines {
			b.WriteString(l + "\r\n")
		}
	}

	return b.String()
}

func (s *Server) infoSections() []infoSection {
	st := s.Stats()
	var calls uint64
	var stats []string
	for _, c := range st.Commands {
		calls += c.Calls
		if c.Calls > 0 {
			stats = append(stats, fmt.Sprintf("cmdstat_%s:calls=%d,failed_calls=%d", c.Name, c.Calls, c.Errors))
		}
	}

	uptime := int(time.Since(s.startedAt).Seconds())
	return []infoSection{
		{"Server", []string{
			"redis_version:" + redisVersion, "redis_mode:standalone", "server_name:liana",
			"liana_version:" + s.host.Version(),
			fmt.Sprintf("process_id:%d", os.Getpid()), fmt.Sprintf("tcp_port:%d", s.port()),
			fmt.Sprintf("uptime_in_seconds:%d", uptime), fmt.Sprintf("uptime_in_days:%d", uptime/86400),
		}},
		{"Clients", []string{
			fmt.Sprintf("connected_clients:%d", st.Connections), fmt.Sprintf("maxclients:%d", s.cfg.MaxConnections),
		}},
		{
			"Memory",
			[]string{
				fmt.Sprintf("mem_clients_normal:%d", st.BufferBytes), "maxmemory:0", "maxmemory_policy:noeviction",
			},
		},
		{"Persistence", []string{"loading:0", "aof_enabled:1", "aof_last_write_status:ok"}},
		{"Stats", []string{
			fmt.Sprintf("total_connections_received:%d", st.Accepted),
			fmt.Sprintf("total_commands_processed:%d", calls),
			fmt.Sprintf("rejected_connections:%d", st.Rejected),
		}},
		{"Replication", []string{"role:master", "connected_slaves:0"}},
		{"Commandstats", stats},
		{"Cluster", []string{"cluster_enabled:0"}},
		{"Keyspace", nil},
	}
}

func planCommand(p *planner, args [][]byte) {
	if len(args) == 1 {
		p.addReply(replyCommandInfo)
		return
	}

	sub := lower(truncate(args[1], maxEcho))
	names := args[2:]
	switch sub {
	case "count":
		if len(names) > 0 {
			p.fail(arityError("command|count"))
			return
		}
		p.addReply(func(c *conn, _ *pendingReply, _ []graph.EditResult) { c.w.int(int64(len(c.server.commands.all))) })
	case "info":
		p.addReply(replyCommandInfo).args = slices.Clone(names)
	case "docs":
		p.addReply(replyCommandDocs).args = slices.Clone(names)
	case "list":
		p.addReply(func(c *conn, _ *pendingReply, _ []graph.EditResult) {
			c.w.arrayHeader(len(c.server.commands.all))
			for _, cmd := range c.server.commands.all {
				c.w.bulkString(cmd.name)
			}
		})
	default:
		p.fail("ERR unknown subcommand '" + string(truncate(args[1], maxEcho)) + "'. Try COMMAND HELP.")
	}
}

func replyCommandInfo(c *conn, s *pendingReply, _ []graph.EditResult) {
	cmds := c.server.commands.all
	if len(s.args) > 0 {
		cmds = make([]*command, len(s.args))
		for i, name := range s.args {
			cmds[i] = c.server.commands.find(name)
		}
	}

	c.w.arrayHeader(len(cmds))
	for _, cmd := range cmds {
		c.writeCommand(cmd)
	}
}

// writeCommand writes the ten fields of Redis 7's COMMAND INFO reply, or null if cmd is nil.
func (c *conn) writeCommand(cmd *command) {
	if cmd == nil {
		if c.w.resp3 {
			c.w.null()
		} else {
			c.w.buf = append(c.w.buf, "*-1\r\n"...)
		}
		return
	}

	c.w.arrayHeader(10)
	c.w.bulkString(cmd.name)
	c.w.int(int64(cmd.arity))

	flags := cmd.flagList()
	c.w.setHeader(len(flags))
	for _, f := range flags {
		c.w.simple(f)
	}

	c.w.int(int64(cmd.firstKey))
	c.w.int(int64(cmd.lastKey))
	c.w.int(int64(cmd.keyStep))

	c.w.setHeader(0)   // ACL categories
	c.w.arrayHeader(0) // tips
	c.w.arrayHeader(0) // key specifications
	c.w.arrayHeader(0) // subcommands
}

func replyCommandDocs(c *conn, s *pendingReply, _ []graph.EditResult) {
	cmds := c.server.commands.all
	if len(s.args) > 0 {
		cmds = nil
		for _, name := range s.args {
			if cmd := c.server.commands.find(name); cmd != nil {
				cmds = append(cmds, cmd)
			}
		}
	}

	c.w.mapHeader(len(cmds))
	for _, cmd := range cmds {
		c.w.bulkString(cmd.name)
		c.w.mapHeader(2)
		c.w.bulkString("summary")
		c.w.bulkString(cmd.summary)
		c.w.bulkString("group")
		c.w.bulkString("generic")
	}
}
