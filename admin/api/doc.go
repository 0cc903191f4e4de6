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
package api
