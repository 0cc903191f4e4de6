// Package api serves an [admin.API] over HTTP. [Client] implements it for
// other processes, so that no command writes to the store of a running relay.
//
// The API is served on a Unix socket in the store's folder and, through [TCPServer], over
// TCP to callers with a token. A [Tunnel] reaches the socket from another machine, through a [Bridge].
//
// One route defines both ends of each call, in the files named calls. A read is a GET with a
// strictly decoded query. A call that may change the relay is a POST of one strictly
// decoded JSON object. Errors keep their text and their kind.
//
// Profiles are served only on the socket. They use runtime/pprof, because importing
// net/http/pprof would also register them on the process's default mux.
//
// # Restores
//
// These requests restore a running relay. Each returns an [admin.RestoreState] at once, with the
// restore's "id" and its "phase". workflow.Restore makes them in order.
//
//	POST /v1/restore/dry-run  begins a plan; the body is an admin.RestoreAction
//	GET  /v1/restore?id=      returns the progress, the plan or the outcome
//	POST /v1/restore/confirm  makes the relay restart and carry out the plan
//	POST /v1/restore/cancel   discards a plan that has not been confirmed
//
// The last two take an [admin.RestoreDecision], which names the plan by its "id". A plan is bound
// to the backup's SHA-256 and the store's epoch, and exists only in the relay's memory. Its ID
// becomes the new epoch, so after a crash the relay log shows whether it was carried out.
//
// # Uploads
//
// These requests send a backup from the caller's machine. Both return an [admin.Upload], with the
// upload's "id" and the number of bytes "received". workflow.Upload makes them in order.
//
//	POST /v1/uploads                          begins an upload
//	POST /v1/uploads/part?id=&offset=&bytes=  sends one part
//
// The first takes an [admin.UploadAction]: "actor", "name", "bytes" and "sha256", and optionally
// "manifest", in base64, and "dry_run". Repeating it returns the same upload, so that a caller can resume.
//
// The body of the second is a part of at most [admin.MaxUploadPart] bytes. Its offset is at most
// "received". The relay keeps what has arrived of a part that is cut short.
//
// To restore a complete upload, pass its ID as "upload" to POST /v1/restore/dry-run. To drill it,
// start the job "drill-file" with POST /v1/runs, and pass the ID as "upload" in "args". The relay
// removes the file when that restore or drill has ended.
package api
