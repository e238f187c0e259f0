package client

import pb "github.com/lianadb/liana/proto/liana/v1"

// UnresponsiveAfter is how long a socket may be silent.
const UnresponsiveAfter = closeAfterTicks * monitorTick

// TurnTime is how long consecutive reads may go to the same node.
const TurnTime = streakTime

var ItemError = itemError

// Stub returns the generated stub on the client's connection.
func (c *Client) Stub() pb.GraphClient { return c.graph }
