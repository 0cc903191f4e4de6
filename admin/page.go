package admin

// Page is one page of a list. A filter examines at most [MaxExamined] rows per page, so a
// page may be short or empty even though Next is set.
type Page[T any] struct {
	Items  []T    `json:"items"`
	Next   string `json:"next,omitempty"` // pass as Paging.After for the next page; "" at the end
	Looked int64  `json:"looked"`         // rows examined for this page
}

// Limits of a [Page].
const (
	MaxPage     = 1000   // rows returned
	MaxExamined = 10_000 // rows examined
)

// Paging selects a page of a list.
type Paging struct {
	After string `json:"after,omitempty"` // Next of the previous page, or "" for the first
	Limit int    `json:"limit,omitempty"` // 1 to MaxPage
}
