// Package workflow has the admin jobs that take more than one call of the admin API, and the
// rules for what an operator may type. The commands and the TUI both use it, with a local or a
// remote relay.
//
// Errors have the kinds of package errkind. A progress function may be nil.
package workflow

import (
	"fmt"

	"github.com/agentmbx/agentmbx/admin"
)

func report(progress func(done int), done int) {
	if progress != nil {
		progress(done)
	}
}

// maxPages ends a listing that a faulty relay would continue for ever.
const maxPages = 1000

// listAll returns every row of a short list.
func listAll[T any](fetch func(admin.Paging) (admin.Page[T], error)) (all []T, err error) {
	paging := admin.Paging{Limit: admin.MaxPage}
	for range maxPages {
		page, err := fetch(paging)
		if err != nil {
			return nil, err
		}
		all = append(all, page.Items...)
		if page.Next == "" {
			return all, nil
		}
		if page.Next == paging.After {
			break
		}
		paging.After = page.Next
	}
	return nil, fmt.Errorf("the relay keeps returning the same page, or more than %d pages", maxPages)
}
