package target

import (
	"context"
	"errors"
	"regexp"
	"strconv"
)

// StoreMetrics returns the metrics of a single node's Pebble stores, by store and by name without
// the prefix "liana_store_".
func StoreMetrics(ctx context.Context, s Server) (map[string]map[string]float64, error) {
	text, err := s.(*lianaServer).metrics(ctx)
	stores := map[string]map[string]float64{}
	sample := regexp.MustCompile(`(?m)^liana_store_(\w+)\{store="(\w+)"\} (\S+)$`)
	for _, m := range sample.FindAllStringSubmatch(text, -1) {
		if stores[m[2]] == nil {
			stores[m[2]] = map[string]float64{}
		}
		if stores[m[2]][m[1]], err = strconv.ParseFloat(m[3], 64); err != nil {
			break
		}
	}
	_, found := stores["state"]["written_bytes_total"]
	if err == nil && !found {
		err = errors.New("the node does not report the metric liana_store_written_bytes_total")
	}
	return stores, err
}
