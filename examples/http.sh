#!/bin/sh
# Calls every route of the JSON API. Run the commands in order against a new server from `make run`.
# They need curl 7.82 or later. Each arrow shows part of the response. See docs/api.md.

# Write and read edges.
curl -s 127.0.0.1:7401/v1/edges --json '{"edge": {"src": {"type": "user", "id": 42}, "type": "like", "dst": {"type": "note", "id": 7}}}'  # → "changed":true
curl -s 127.0.0.1:7401/v1/edges --json '{"edge": {"src": {"type": "user", "id": 42}, "type": "like", "dst": {"type": "note", "id": 7}}}'  # → "changed":false
curl -s 127.0.0.1:7401/v1/vertices/user/42/edges/like/note/7:exists  # → "exists":true
curl -s -X PATCH 127.0.0.1:7401/v1/edges --json '{"edge": {"src": {"type": "user", "id": 42}, "type": "like", "dst": {"type": "note", "id": 7}, "time": "1700000000000000", "properties": {"device": "phone"}}}'  # → "changed":true
curl -s 127.0.0.1:7401/v1/vertices/user/42/edges/like/note/7  # → "time":"1700000000000000","properties":{"device":"phone"}
curl -s -X PATCH 127.0.0.1:7401/v1/edges --json '{"edge": {"src": {"type": "user", "id": 42}, "type": "like", "dst": {"type": "note", "id": 7}, "properties": {"device": "phone"}}}'  # → "changed":false
curl -s 127.0.0.1:7401/v1/edges:mutate --json '{"mutations": [{"op": "ADD", "type": "like", "src_id": "43", "dst_id": "7"}, {"op": "DELETE", "type": "like", "src_id": "44", "dst_id": "7"}]}'  # → "outcomes":["CHANGED","UNCHANGED"]
curl -s 127.0.0.1:7401/v1/edges:has --json '{"type": "like", "src_ids": ["42"], "dst_ids": ["7", "8"]}'  # → "exists":[true,false]
curl -s '127.0.0.1:7401/v1/vertices/note/7/edges/like:count?direction=IN&consistency.level=LINEARIZABLE'  # → "count":"2"
curl -s '127.0.0.1:7401/v1/vertices/note/7/edges/liked_by:count?by_period.step=DAY&by_period.time_zone=Europe/Berlin&window.since=1711839600000000&window.until=1711922400000000'  # → "until":"1711922400000000"
curl -s 127.0.0.1:7401/v1/edges:batchCount --json '{"vertices": {"types": ["note"], "ids": [7, 8]}, "lists": [{"type": "like", "direction": "IN"}]}'  # → "counts":["2","0"]
curl -s '127.0.0.1:7401/v1/vertices/note/7/edges/like?direction=IN&order=ID_ASCENDING&page_size=1'  # → "next_page_token"
curl -s -X DELETE '127.0.0.1:7401/v1/vertices/user/43/edges/like/note/7?wait=FORWARD'  # → "changed":true

# Combine lists and traverse.
curl -s 127.0.0.1:7401/v1/edges:mutate --json '{"mutations": [{"op": "ADD", "type": "follow", "src_id": 1, "dst_id": 42}, {"op": "ADD", "type": "follow", "src_id": 1, "dst_id": 50}, {"op": "ADD", "type": "like", "src_id": 50, "dst_id": 8}]}'  # → "CHANGED","CHANGED","CHANGED"
curl -s 127.0.0.1:7401/v1/edges:combine --json '{"op": "INTERSECTION", "a": {"vertex": {"type": "user", "id": 1}, "type": "follow"}, "b": {"vertex": {"type": "note", "id": 7}, "type": "like", "direction": "IN"}}'  # → "members":[{"id":"42"
curl -s 127.0.0.1:7401/v1/edges:combine --json '{"op": "DIFFERENCE", "a": {"vertex": {"type": "user", "id": 1}, "type": "follow"}, "b": {"vertex": {"type": "note", "id": 7}, "type": "like", "direction": "IN"}}'  # → "members":[{"id":"50"
curl -s 127.0.0.1:7401/v1/edges:combine --json '{"op": "UNION", "a": {"vertex": {"type": "note", "id": 7}, "type": "like", "direction": "IN"}, "b": {"vertex": {"type": "note", "id": 8}, "type": "like", "direction": "IN"}}'  # → "id":"50"
curl -s 127.0.0.1:7401/v1/edges:intersectMany --json '{"a": {"vertex": {"type": "user", "id": 1}, "type": "follow"}, "vertices": {"types": ["note"], "ids": [7, 8]}, "type": "like", "direction": "IN"}'  # → "id":"50"
curl -s '127.0.0.1:7401/v1/vertices/user/1/edges/like?via.type=follow&page_size=1'  # → "src":{"type":"user","id":"50"}
curl -s 127.0.0.1:7401/v1/edges:traverse --json '{"start": {"type": "user", "id": 1}, "steps": [{"type": "follow"}, {"type": "like"}]}'  # → {"vertex":{"type":"note","id":"7"},"depth":2

# Watch changes.
curl -sN '127.0.0.1:7401/v1/changes:watch?start=WATCH_START_OLDEST&heartbeat_ms=100' | grep -m 1 -o EDGE_ADDED  # → EDGE_ADDED

# Clear a list, and hide, unhide and delete a vertex.
curl -s 127.0.0.1:7401/v1/vertices/user/1/edges/follow:clear --json '{}'  # → "id":"1"
curl -s 127.0.0.1:7401/v1/vertices/user/50:hide --json '{}'  # → "id":"50"
until curl -s 127.0.0.1:7401/v1/vertices/user/50/job | grep VERTEX_HIDDEN; do sleep 0.1; done  # → VERTEX_HIDDEN
curl -s 127.0.0.1:7401/v1/vertices/user/50:unhide --json '{}'  # → "id":"50"
until curl -s 127.0.0.1:7401/v1/vertices/user/50/job | grep VERTEX_ACTIVE; do sleep 0.1; done  # → VERTEX_ACTIVE
curl -s -X DELETE 127.0.0.1:7401/v1/vertices/user/50  # → "id":"50"
curl -s 127.0.0.1:7401/v1/vertices:hide --json '{"vertices": {"types": ["user"], "ids": [60, 61]}}'  # → "unfinished":[0,1]
until curl -s 127.0.0.1:7401/v1/vertices:getJob --json '{"vertices": {"types": ["user"], "ids": [60, 61]}}' | grep VERTEX_HIDDEN; do sleep 0.1; done  # → VERTEX_HIDDEN
curl -s 127.0.0.1:7401/v1/vertices:hidden  # → "id":"61"
curl -s 127.0.0.1:7401/v1/vertices:unhide --json '{"vertices": {"types": ["user"], "ids": [60, 61]}}'  # → VERTEX_UNHIDING
curl -s 127.0.0.1:7401/v1/vertices:delete --json '{"vertices": {"types": ["user"], "ids": [60, 61]}}'  # → VERTEX_DELETING
curl -s 127.0.0.1:7401/v1/jobs  # → "vertices"

# Read your own write.
TOKEN=$(curl -s 127.0.0.1:7401/v1/edges --json '{"edge": {"src": {"type": "user", "id": 45}, "type": "like", "dst": {"type": "note", "id": 7}}}' | sed 's/.*"token":"\([^"]*\)".*/\1/'); curl -s "127.0.0.1:7401/v1/vertices/note/7/edges/like:count?direction=IN&consistency.token=$TOKEN"  # → "count":"2"

# Write and read counters.
curl -s 127.0.0.1:7401/v1/counters:incr --json '{"increment": {"counter": {"vertex": {"type": "note", "id": 7}, "metric": "views"}, "delta": 5}, "request_id": "view-1"}'  # → "value":"5"
curl -s 127.0.0.1:7401/v1/counters:incr --json '{"increment": {"counter": {"vertex": {"type": "note", "id": 7}, "metric": "views"}, "delta": 5}, "request_id": "view-1"}'  # → "value":"5"
curl -s '127.0.0.1:7401/v1/vertices/note/7/counters?metrics=views&metrics=shares'  # → "value":"5","exists":true
curl -s 127.0.0.1:7401/v1/counters:batchIncr --json '{"increments": [{"counter": {"key": "signups/2026"}, "delta": 1}, {"counter": {"key": "signups/2027"}, "delta": 2}]}'  # → "value":"2"
curl -s 127.0.0.1:7401/v1/counters/signups/2026  # → "value":"1"
curl -s 127.0.0.1:7401/v1/counters:batchGet --json '{"counters": [{"key": "signups/2026"}, {"key": "signups/2027"}]}'  # → "value":"2"
curl -s -X PUT 127.0.0.1:7401/v1/counters/signups/2026 --json '{"value": "9223372036854775807"}'  # → "token"
curl -s -X DELETE 127.0.0.1:7401/v1/counters/signups/2026  # → "changed":true

# Inspect and export.
curl -s 127.0.0.1:7401/v1/schema  # → "version"
curl -s 127.0.0.1:7401/v1/schema --json '{"dry_run": true, "yaml": "{vertices: [{name: user}], edges: [{name: follow, from: user, to: user}]}"}'  # → drop
curl -s '127.0.0.1:7401/v1/rankings/hot_notes?limit=10'  # → hot_notes
curl -s 127.0.0.1:7401/v1/totals  # → "edges"
curl -s 127.0.0.1:7401/v1/status  # → "shards"
curl -s 127.0.0.1:7401/v1/cluster  # → "nodes"
curl -s 127.0.0.1:7401/v1/cache/stats  # → CACHE_DISABLED
curl -s 127.0.0.1:7401/v1/cache/hotKeys?limit=5  # → CACHE_DISABLED
curl -s 127.0.0.1:7401/v1/activity  # → "disk_free_bytes"
curl -s 127.0.0.1:7401/v1/activity/hot?minutes=1  # → "hot_vertices"
curl -s 127.0.0.1:7401/v1/activity/jobs  # → "kind":"hide vertex"
curl -s 127.0.0.1:7401/v1/activity/longest  # → "lists"
curl -s '127.0.0.1:7401/v1/vertices/note/7/edges/like:shape?direction=IN'  # → "pages":"1"
curl -s '127.0.0.1:7401/v1/edges:export?type=like'  # → {"src":{"type":"user","id":"42"},"type":"like"
curl -s 127.0.0.1:7401/v1/counters:export  # → "counters":[{
curl -s 127.0.0.1:7401/v1/vertices:export --json '{"vertex_type": "note", "counts": [{"type": "like", "direction": "IN"}]}'  # → {"id":"7","values":[

# Toggle an edge, update one field, and write with a condition.
curl -s 127.0.0.1:7401/v1/edges:toggle --json '{"edge": {"src": {"type": "user", "id": 63}, "type": "favorite", "dst": {"type": "note", "id": 60}}, "return_count": true}'  # → "count":"1"
curl -s -X PATCH 127.0.0.1:7401/v1/edges --json '{"edge": {"src": {"type": "user", "id": 63}, "type": "favorite", "dst": {"type": "note", "id": 60}}, "update_mask": ["TIME"]}'  # → "changed":true
curl -s 127.0.0.1:7401/v1/edges:delete --json '{"src": {"type": "user", "id": 63}, "type": "favorite", "dst": {"type": "note", "id": 60}, "conditions": [{"type": "like"}]}'  # → CONDITION_FAILED

# Read a feed page.
curl -s 127.0.0.1:7401/v1/vertices:batchGet --json '{"vertices": {"types": ["note"], "ids": [900]}, "counts": [{"type": "like", "direction": "IN"}], "viewer": {"type": "user", "id": 42}, "viewer_edges": ["like"]}'  # → "counts":[{"values":["0"]}]
curl -s 127.0.0.1:7401/v1/vertices:batchGet --json '{"vertices": {"types": ["note"], "ids": [60]}, "newest_neighbors": [{"list": {"type": "favorited_by"}, "limit": 1}]}'  # → "vertices":[{"type":"user","id":"63"}]

# Limit an increment with a quota, a receipt or a writer ID.
curl -s 127.0.0.1:7401/v1/counters:incr --json '{"increment": {"counter": {"vertex": {"type": "note", "id": 60}, "metric": "shares"}, "delta": 6, "quota": {"name": "user:62", "limit": 5, "period_seconds": 86400}}}'  # → QUOTA_EXCEEDED
curl -s 127.0.0.1:7401/v1/counters:incr --json '{"increment": {"counter": {"key": "credits:42"}, "delta": 5, "receipt": "signup-bonus"}}'  # → "5"
curl -s 127.0.0.1:7401/v1/counters:incr --json '{"increment": {"counter": {"key": "credits:42"}, "delta": 5, "receipt": "signup-bonus"}}'  # → CONDITION_FAILED
curl -s 127.0.0.1:7401/v1/counters:incr --json '{"increment": {"counter": {"key": "visits"}, "delta": 1, "receipt": "user:62", "receipt_ttl_seconds": 3600}}'  # → "value":"1"
curl -s 127.0.0.1:7401/v1/counters:incr --json '{"increment": {"counter": {"key": "writer-example"}, "delta": 1}, "writer": {"id_high": "8105731937450215841", "id_low": "3390127745019283", "sequence": 1}}'  # → "value":"1"
curl -s 127.0.0.1:7401/v1/counters:incr --json '{"increment": {"counter": {"key": "writer-example"}, "delta": 1}, "writer": {"id_high": "8105731937450215841", "id_low": "3390127745019283", "sequence": 1, "age_millis": 250}}'  # → "value":"1"

# These requests are rejected.
curl -s '127.0.0.1:7401/v1/vertices/user/42/edges/like:count?window.since=1700000000000'  # → is before 1971
curl -s '127.0.0.1:7401/v1/vertices/note/7/edges/like?direktion=IN'  # → "reason":"INVALID_FIELD","domain":"liana.dev","metadata":{"field":"direktion"
curl -s 127.0.0.1:7401/v1/edges --json '{"egde": {}}'  # → "field":"egde"
