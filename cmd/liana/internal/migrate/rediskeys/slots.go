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
		var text string
		err := c.withRetry(ctx, func() (err error) { text, err = node.ClusterNodes(ctx).Result(); return err })
		if err != nil {
			return nil, fmt.Errorf("reading the Redis cluster's slot map: %w", err)
		}
		migrating = append(migrating, parseOwnSlots(text, &owners)...)
	}

	for _, slot := range migrating {
		owners[slot] += migratingMark
	}
	return newSlotMap(&owners), nil
}

// migratingMark is appended to the owner ID of a migrating slot, so that slotMap.changed treats the
// slot as moved.
const migratingMark = "*"

// parseOwnSlots parses the "myself" line of a CLUSTER NODES reply, in which a Redis node lists its own
// slots. It records those slots in owners, and returns the slots that are migrating to or from the node.
func parseOwnSlots(clusterNodes string, owners *[slotCount]string) (migrating []int) {
	for line := range strings.Lines(clusterNodes) {
		f := strings.Fields(line)
		if len(f) < 8 || !strings.Contains(f[2], "myself") {
			continue
		}

		for _, word := range f[8:] {
			first, last := 0, 0
			if _, err := fmt.Sscanf(word, "[%d-", &first); err == nil && first >= 0 && first < slotCount {
				migrating = append(migrating, first)
				continue
			}

			if n, _ := fmt.Sscanf(word, "%d-%d", &first, &last); n == 1 {
				last = first
			}
			for slot := max(first, 0); slot <= min(last, slotCount-1); slot++ {
				owners[slot] = f[0]
			}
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

// changed returns the slots whose keys may have moved to another node between the two maps. The
// owner fields of the result are empty.
func (m slotMap) changed(later slotMap) slotMap {
	var out slotMap
	for slot := range slotCount {
		before, after := m.owner(slot), later.owner(slot)
		if before == after && !strings.HasSuffix(after, migratingMark) {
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
