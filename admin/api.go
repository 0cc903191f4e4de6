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
