package admin

// API has every admin call. Packages admin/service and admin/api implement it.
//
// An admin action is one transaction, recorded in the relay log with its actor and
// reason. The cost of a page does not depend on the size of the store. No method
// returns the body of an item.
type API interface {
	APIReader
	APIWriter
}

// APIReader has the calls of [API] that change nothing. Read-only callers may use every one of
// them, and nothing else.
type APIReader interface {
	StatusReader
	ConditionReader
	LogReader
	QueueReader
	HoldReader
	TraceReader
	QuotaReader
	HostReader
	AdmissionReader
	AccessReader
	AccountReader
	TokenReader
	DeliveryReader
	EvidenceReader
	JobReader
	BackupReader
	RestoreReader
}

// APIWriter has the calls of [API] that require full access. That includes dry runs, and reads
// of data that read-only callers must not see.
type APIWriter interface {
	StatusWriter
	ConditionWriter
	HoldWriter
	QuotaWriter
	HostWriter
	AdmissionWriter
	AccessWriter
	AccountWriter
	TokenWriter
	DeliveryWriter
	EvidenceWriter
	JobWriter
	BackupWriter
	RestoreWriter
	MaintenanceWriter
}

// Page is one page of a list. A filter stops after about [MaxExamined] rows, not counting the enrolments
// that the store skips, so a page may be short or empty even though Next is set.
type Page[T any] struct {
	Items  []T    `json:"items"`
	Next   string `json:"next,omitempty"` // pass as Paging.After for the next page; "" at the end
	Looked int64  `json:"looked"`         // rows examined for this page; it may omit those that the store filtered out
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
