package matrix

import (
	"context"
	"fmt"

	"github.com/lianadb/liana/clients/go/client"
)

// In these statements, $1 is a viewer, and $2 is a note. The planner cannot know which list is the shorter one, so
// OFFSET 0 and LATERAL fix the order of each join.
const (
	followsWhoLike = `FROM follow_edges f WHERE src = $1 AND
		EXISTS (SELECT FROM like_edges WHERE src = f.dst AND dst = $2 OFFSET 0)`
	followsWhoDoNotLike = `FROM follow_edges f WHERE src = $1 AND
		NOT EXISTS (SELECT FROM like_edges WHERE src = f.dst AND dst = $2 OFFSET 0)`
	followedLikers = `FROM like_edges l WHERE dst = $2 AND
		EXISTS (SELECT FROM follow_edges WHERE src = $1 AND dst = l.src OFFSET 0)`

	// These two take an array of notes.
	friendsFromFollows = `SELECT note, friend FROM unnest($2::bigint[]) note, LATERAL (
		SELECT dst AS friend FROM follow_edges f
		WHERE src = $1 AND EXISTS (SELECT FROM like_edges WHERE src = f.dst AND dst = note OFFSET 0)
		ORDER BY created_at DESC LIMIT 3) friends`
	friendsFromLikers = `WITH f AS MATERIALIZED (SELECT dst, created_at FROM follow_edges WHERE src = $1)
		SELECT note, friend FROM (
			SELECT note, l.src AS friend, place, row_number() OVER (PARTITION BY place ORDER BY f.created_at DESC) AS n
			FROM unnest($2::bigint[]) WITH ORDINALITY notes (note, place),
				LATERAL (SELECT src FROM like_edges WHERE dst = note OFFSET 0) l, f
			WHERE f.dst = l.src) friends
		WHERE n <= 3 ORDER BY place, n`
)

// A combine selects a set from the list of a viewer's follows and that of a note's likers.
type combine func(follows, likers client.List) client.Combination

func (b *Bench) setCells() []cell {
	d := b.data
	unfollowedLikers := func(follows, likers client.List) client.Combination {
		return client.Difference(likers, follows)
	}

	return []cell{
		b.friendsCell(d.light, d.viewed, "ordinary", friendsFromLikers),
		b.friendsCell(d.heavy, d.popular, "popular", friendsFromFollows),

		b.setSizeCell("a difference", unfollowedLikers, d.light, d.viewed, "SELECT likes - (SELECT count(*) "+
			followedLikers+") FROM notes WHERE id = $2"),
		b.setSizeCell("a difference", unfollowedLikers, d.light, d.huge, "SELECT likes - (SELECT count(*) "+
			followsWhoLike+") FROM notes WHERE id = $2"),
		b.setSizeCell("an intersection", client.Intersect, d.light, d.viewed, "SELECT count(*) "+followedLikers),
		b.setSizeCell("an intersection", client.Intersect, d.light, d.huge, "SELECT count(*) "+followsWhoLike),

		b.setPageCell("an intersection", client.Intersect, d.light, d.popular, followsWhoLike),
		b.setPageCell("an intersection", client.Intersect, d.heavy, d.huge, followsWhoLike),
		b.setPageCell("a difference", client.Difference, d.light, d.popular, followsWhoDoNotLike),
		b.setPageCell("a difference", client.Difference, d.heavy, d.huge, followsWhoDoNotLike),

		b.unionCell(d.light),
		b.unionCell(d.heavy),
	}
}

func setSize(viewers, notes group) string {
	return counted(viewers.degree, "follows") + ", " + counted(notes.degree, "likes")
}

// friendsCell finds three friends who have liked each note of a page.
func (b *Bench) friendsCell(viewers, notes group, kind, statement string) cell {
	liana := func(ctx context.Context, i int) (answer, error) {
		page := notes.page(i, smallPage).vertices
		results, err := b.liana.Client().IntersectMany(ctx, viewers.vertex(i).Out("follow"),
			client.List{Type: "liked_by"}, page, client.SetLimits{Members: 3})

		return func() (rows []string, _ error) {
			for n, result := range results {
				for _, friend := range result.Members {
					rows = append(rows, row(page[n].ID, friend.Vertex.ID))
				}
			}
			return rows, nil
		}, err
	}

	return cell{
		feature: fmt.Sprintf("Friends on %d %s notes", smallPage, kind), via: "Go", size: setSize(viewers, notes),
		cost: serverCPU, liana: liana,
		peer: b.sql(statement, func(i int) []any { return []any{viewers.key(i), notes.page(i, smallPage).ids} }),
	}
}

// setSizeCell counts a set with the default limits, and pays for as many calls as a complete answer takes.
func (b *Bench) setSizeCell(name string, combine combine, viewers, notes group, statement string) cell {
	liana := func(ctx context.Context, i int) (answer, error) {
		set := combine(viewers.vertex(i).Out("follow"), notes.vertex(i).In("like"))

		var total int64
		for token := ""; ; {
			part, err := b.liana.Client().CountMembers(ctx, set, token, client.SetLimits{})
			total += part.Count
			if err != nil || !part.LimitReached {
				return single(total), err
			}
			token = part.Next
		}
	}

	return cell{
		feature: "Size of " + name, via: "Go", size: setSize(viewers, notes), cost: serverCPU,
		liana: liana, peer: b.sql(statement, keysOf(viewers, notes)),
	}
}

func (b *Bench) setPageCell(name string, combine combine, viewers, notes group, from string) cell {
	statement := fmt.Sprintf("SELECT dst %s ORDER BY created_at DESC LIMIT %d", from, smallPage)
	return cell{
		feature: "First page of " + name, via: "Go", size: setSize(viewers, notes), cost: serverCPU,
		liana: b.setPageCall(func(i int) client.Combination {
			return combine(viewers.vertex(i).Out("follow"), notes.vertex(i).In("like"))
		}),
		peer: b.sql(statement, keysOf(viewers, notes)),
	}
}

// unionCell merges the follows of two viewers.
func (b *Bench) unionCell(viewers group) cell {
	statement := fmt.Sprintf(`(SELECT dst FROM follow_edges WHERE src = $1 ORDER BY dst LIMIT %[1]d)
		UNION (SELECT dst FROM follow_edges WHERE src = $2 ORDER BY dst LIMIT %[1]d)
		ORDER BY dst LIMIT %[1]d`, smallPage)

	return cell{
		feature: "First page of a union", via: "Go", size: counted(viewers.degree, "follows each"), cost: serverCPU,
		liana: b.setPageCall(func(i int) client.Combination {
			return client.Union(viewers.vertex(i).Out("follow"), viewers.vertex(i+1).Out("follow"))
		}),
		peer: b.sql(statement, func(i int) []any { return []any{viewers.key(i), viewers.key(i + 1)} }),
	}
}

func (b *Bench) setPageCall(set func(input int) client.Combination) call {
	return func(ctx context.Context, i int) (answer, error) {
		page, err := b.liana.Client().CombineLists(ctx, set(i), "", client.SetLimits{Members: smallPage})
		return each(page.Members, func(m client.Member) string { return m.Vertex.ID }), err
	}
}
