// Package console serves a read-only web console under /console/.
//
// It gets all data through the public API with the user's credentials. Pages are rendered on the
// server with html/template, so there is no build step, and everything except the charts works
// without JavaScript. Pages must be usable with a keyboard and a screen reader, and must not load
// anything from other servers.
//
// The front page shows what the database holds, and leads to that data. It gives the warnings of
// "liana status", such as missing backups. No page mentions another feature that is not configured.
//
// The console must stay useful during an outage. A page shows whatever it could load, and displays
// "unknown" for the rest instead of a zero or an outdated value. The health of the cluster comes
// from the report of package health. A table that is cut says so.
//
// The browser sends the API key with HTTP Basic authentication, so the console keeps no sessions.
//
// Charts use uPlot 1.6.32 (MIT license). To update it, run `npm pack uplot` and replace the files
// in static/uplot.
package console
