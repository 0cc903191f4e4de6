package api

// Door is the former name of [TCPServer].
//
// Deprecated: Use TCPServer.
type Door = TCPServer

// Place is the former name of [Client.Location].
//
// Deprecated: Use Location.
func (c *Client) Place() string { return c.Location() }
