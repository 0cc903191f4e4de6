package kit

import (
	"context"
	"strconv"
	"strings"

	"github.com/agentmbx/agentmbx/admin"
)

// Fetch fetches one page of a list from the admin service.
type Fetch[T any] func(ctx context.Context, p admin.Paging) (admin.Page[T], error)

// FetchRows calls f until it has want rows, the list ends or it has made calls requests.
func FetchRows[T any](ctx context.Context, f Fetch[T], after string, want, calls int) (all admin.Page[T], err error) {
	all.Next = after
	for range calls {
		p, err := f(ctx, admin.Paging{After: all.Next, Limit: want - len(all.Items)})
		if err != nil {
			return all, err
		}
		all.Items, all.Next, all.Looked = append(all.Items, p.Items...), p.Next, all.Looked+p.Looked
		if p.Next == "" || len(all.Items) >= want {
			break
		}
	}
	return all, nil
}

// OnePage returns the Fetch of a short list that the admin API does not divide into pages.
func OnePage[T any](list func(context.Context) ([]T, error)) Fetch[T] {
	return func(ctx context.Context, _ admin.Paging) (page admin.Page[T], err error) {
		page.Items, err = list(ctx)
		return page, err
	}
}

// Convert converts the rows of a list.
func Convert[T, U any](f Fetch[T], convert func(T) U) Fetch[U] {
	return func(ctx context.Context, p admin.Paging) (admin.Page[U], error) {
		page, err := f(ctx, p)
		return admin.Page[U]{Items: Map(page.Items, convert), Next: page.Next, Looked: page.Looked}, err
	}
}

// ConcatCursor returns the cursor of a Concat for a cursor of the list with the given index.
func ConcatCursor(index int, cursor string) string { return strconv.Itoa(index) + " " + cursor }

// Concat joins several paged lists into one.
func Concat[T any](lists ...Fetch[T]) Fetch[T] {
	return func(ctx context.Context, p admin.Paging) (all admin.Page[T], err error) {
		number, after, _ := strings.Cut(p.After, " ")
		at, _ := strconv.Atoi(number) // an empty cursor gives index 0
		for ; at < len(lists); at, after = at+1, "" {
			if len(all.Items) >= p.Limit {
				all.Next = strconv.Itoa(at)
				return all, nil
			}
			page, err := lists[at](ctx, admin.Paging{After: after, Limit: p.Limit - len(all.Items)})
			if err != nil {
				return all, err
			}
			all.Items, all.Looked = append(all.Items, page.Items...), all.Looked+page.Looked
			if page.Next != "" {
				all.Next = ConcatCursor(at, page.Next)
				return all, nil
			}
		}
		return all, nil
	}
}
