package data

import (
	"context"
	"strconv"
	"testing"

	"google.golang.org/grpc"

	lianav1 "github.com/lianadb/liana/proto/liana/v1"
)

// scanningClient serves a set whose members are 0 to size-1. Each call scans at most three of them.
type scanningClient struct {
	lianav1.GraphClient
	size int
}

func (c scanningClient) CombineLists(
	_ context.Context, req *lianav1.CombineListsRequest, _ ...grpc.CallOption,
) (*lianav1.CombineListsResponse, error) {
	start, _ := strconv.Atoi(req.PageToken) // The first page has no token.
	end := min(start+3, c.size)
	resp := new(lianav1.CombineListsResponse)
	if req.CountOnly {
		resp.Count = int64(end - start)
		resp.LimitReached = end < c.size
	} else {
		end = min(end, start+int(req.PageSize))
		for id := start; id < end; id++ {
			resp.Members = append(resp.Members, &lianav1.SetMember{Id: strconv.Itoa(id)})
		}
	}

	if end < c.size {
		resp.NextPageToken = strconv.Itoa(end)
	}
	return resp, nil
}

func TestSetQueryFollowsPageTokens(t *testing.T) {
	client := scanningClient{size: 1000}

	count, err := completePage(t.Context(), client, &lianav1.CombineListsRequest{CountOnly: true})
	if err != nil || count.Count != 1000 || count.LimitReached {
		t.Errorf("got %v and the error %v, want a complete count of 1000", count, err)
	}

	page, err := completePage(t.Context(), client, &lianav1.CombineListsRequest{PageSize: 7})
	if err != nil || len(page.Members) != 7 || page.Members[6].Id != "6" || page.NextPageToken != "7" {
		t.Errorf("got %v and the error %v, want the first 7 members", page, err)
	}
}
