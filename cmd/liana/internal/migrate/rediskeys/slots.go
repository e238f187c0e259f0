package rediskeys

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/redis/go-redis/v9"
)

// slotCount is the number of hash slots in a Redis Cluster.
const slotCount = 16384

// slotRange is an inclusive range of slots with one owner.
type slotRange struct {
	First int    `json:"first"`
	Last  int    `json:"last"`
	Owner string `json:"owner"`
}

// slotMap maps slots to their owners. It is sorted by slot.
type slotMap []slotRange

// nodes returns a client for each primary, sorted by address.
func (c *Client) nodes(ctx context.Context) ([]*redis.Client, error) {
	if single, ok := c.client.(*redis.Client); ok {
		return []*redis.Client{single}, nil
	}
	var mu sync.Mutex
	var out []*redis.Client
	err := c.withRetry(ctx, func() error {
		out = nil
		c.cluster.ReloadState(ctx)
		return c.cluster.ForEachMaster(ctx, func(_ context.Context, c *redis.Client) error {
			mu.Lock()
			defer mu.Unlock()
			out = append(out, c)
			return nil
		})
	})
	slices.SortFunc(out, func(a, b *redis.Client) int { return strings.Compare(a.Options().Addr, b.Options().Addr) })
	return out, err
}

// errUnservedSlot means that the keys of a slot cannot be read, although they may exist on a node that the cluster
// has lost. It is transient, because a slot also seems to have no owner during a failover.
var errUnservedSlot = errors.New("the Redis cluster is incomplete")

// slots reads the current slot ownership. It returns nil for a standalone server.
func (c *Client) slots(ctx context.Context) (slots slotMap, _ error) {
	if c.cluster == nil {
		return nil, nil
	}

	err := c.withRetry(ctx, func() (err error) {
		if slots, err = c.readSlots(ctx); err != nil {
			return err
		}
		for _, r := range slots {
			if r.Owner == "" {
				return fmt.Errorf("%w: no node serves slot %d; check it with redis-cli --cluster check",
					errUnservedSlot, r.First)
			}
		}
		return nil
	})
	return slots, err
}

func (c *Client) readSlots(ctx context.Context) (slotMap, error) {
	nodes, err := c.nodes(ctx)
	if err != nil {
		return nil, err
	}

	var owners [slotCount]string
	var migrating []int
	for _, node := range nodes {
		id, slots, err := c.describeNode(ctx, node)
		if err != nil {
			return nil, err
		}
		migrating = append(migrating, parseSlots(id, slots, &owners)...)
	}

	for _, slot := range migrating {
		owners[slot] += migratingMark
	}
	return newSlotMap(&owners), nil
}

// migratingMark is appended to the owner ID of a migrating slot, so that slotMap.missed treats the
// slot as moved.
const migratingMark = "*"

// describeNode returns the ID and the slots that a node of a cluster lists for itself in CLUSTER NODES. The ID of a
// standalone server is empty.
func (c *Client) describeNode(ctx context.Context, node *redis.Client) (id string, slots []string, _ error) {
	if c.cluster == nil {
		return "", nil, nil
	}

	var text string
	err := c.withRetry(ctx, func() (err error) { text, err = node.ClusterNodes(ctx).Result(); return err })
	if err != nil {
		return "", nil, fmt.Errorf("reading the Redis cluster's slot map: %w", err)
	}

	for line := range strings.Lines(text) {
		if f := strings.Fields(line); len(f) >= 8 && strings.Contains(f[2], "myself") {
			return f[0], f[8:], nil
		}
	}
	return "", nil, fmt.Errorf("%s does not list itself in CLUSTER NODES; "+
		"give the address of a node instead of a proxy", node.Options().Addr)
}

// parseSlots records a node's slots in owners, and returns those that are migrating to or from the node.
func parseSlots(id string, slots []string, owners *[slotCount]string) (migrating []int) {
	for _, word := range slots {
		first, last := 0, 0
		if _, err := fmt.Sscanf(word, "[%d-", &first); err == nil && first >= 0 && first < slotCount {
			migrating = append(migrating, first)
			continue
		}

		switch n, _ := fmt.Sscanf(word, "%d-%d", &first, &last); n {
		case 0: // If the word stands for slots, they remain without an owner, which is an error.
			continue
		case 1:
			last = first
		}
		for slot := max(first, 0); slot <= min(last, slotCount-1); slot++ {
			owners[slot] = id
		}
	}
	return migrating
}

func newSlotMap(owners *[slotCount]string) slotMap {
	var out slotMap
	for slot, owner := range owners {
		if n := len(out); n > 0 && out[n-1].Owner == owner {
			out[n-1].Last = slot
			continue
		}
		out = append(out, slotRange{slot, slot, owner})
	}
	return out
}

func (m slotMap) owner(slot int) string {
	i, _ := slices.BinarySearchFunc(m, slot, func(r slotRange, slot int) int { return cmp.Compare(r.Last, slot) })
	if i >= len(m) {
		return ""
	}
	return m[i].Owner
}

// missed returns the slots whose keys a scan of some nodes between the two maps may have missed, because the slots
// have moved or belong to another node. The owner fields of the result are empty.
func (m slotMap) missed(later slotMap, scanned []string) slotMap {
	var out slotMap
	for slot := range slotCount {
		before, after := m.owner(slot), later.owner(slot)
		if before == after && slices.Contains(scanned, after) {
			continue
		}
		if n := len(out); n > 0 && out[n-1].Last == slot-1 {
			out[n-1].Last = slot
			continue
		}
		out = append(out, slotRange{First: slot, Last: slot})
	}
	return out
}

func (m slotMap) has(slot int) bool {
	return slices.ContainsFunc(m, func(r slotRange) bool { return r.First <= slot && slot <= r.Last })
}

// slotOf returns the hash slot of a key, from the CRC-16/XMODEM of its hash tag or the whole key.
func slotOf(key string) int {
	if _, rest, open := strings.Cut(key, "{"); open {
		if tag, _, closed := strings.Cut(rest, "}"); closed && tag != "" {
			key = tag
		}
	}
	var crc uint16
	for i := range len(key) {
		crc ^= uint16(key[i]) << 8
		for range 8 {
			carry := crc & 0x8000
			crc <<= 1
			if carry != 0 {
				crc ^= 0x1021
			}
		}
	}
	return int(crc) % slotCount
}
