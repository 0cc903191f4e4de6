package mcpserver

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"time"

	"github.com/google/jsonschema-go/jsonschema"
	"github.com/modelcontextprotocol/go-sdk/mcp"

	"github.com/agentmbx/agentmbx/relay/host"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Types of arguments that have limits or defaults. The SDK applies both.
type (
	pageSize     int
	byteOffset   int
	waitSeconds  int
	leaseSeconds int
	mailKind     string
	textList     []string
	defaultTrue  bool
)

// maxWait leaves a result time to arrive within 50 seconds. Many clients give up at 60.
const maxWait = 45 * time.Second

func argumentSchemas() map[reflect.Type]*jsonschema.Schema {
	integer := func(least, most, def float64) *jsonschema.Schema {
		return &jsonschema.Schema{Type: "integer", Minimum: &least, Maximum: &most, Default: fmt.Append(nil, def)}
	}
	kinds := &jsonschema.Schema{Type: "string"}
	for _, kind := range wire.MailKinds() {
		kinds.Enum = append(kinds.Enum, kind)
	}
	return map[reflect.Type]*jsonschema.Schema{
		reflect.TypeFor[pageSize]():     integer(1, 100, 20),
		reflect.TypeFor[byteOffset]():   {Type: "integer", Minimum: new(0.0)},
		reflect.TypeFor[waitSeconds]():  {Type: "integer", Minimum: new(0.0), Default: fmt.Append(nil, maxWait.Seconds())},
		reflect.TypeFor[leaseSeconds](): integer(1, host.MaxLease.Seconds(), host.DefaultLease.Seconds()),
		reflect.TypeFor[mailKind]():     kinds,
		reflect.TypeFor[textList]():     {Type: "array", Items: &jsonschema.Schema{Type: "string"}}, // not nullable, which some clients reject
		reflect.TypeFor[defaultTrue]():  {Type: "boolean", Default: []byte("true")},
	}
}

// dropNullArguments treats null as absent, because models send it for optional arguments. That
// includes "arguments": null, for which the SDK panics when it adds the defaults.
func dropNullArguments(next mcp.MethodHandler) mcp.MethodHandler {
	return func(ctx context.Context, method string, req mcp.Request) (_ mcp.Result, err error) {
		call, ok := req.(*mcp.CallToolRequest)
		var given map[string]json.RawMessage
		if !ok || call.Params == nil || json.Unmarshal(call.Params.Arguments, &given) != nil {
			return next(ctx, method, req) // the SDK reports arguments that are not an object
		}
		maps.DeleteFunc(given, func(_ string, value json.RawMessage) bool { return string(value) == "null" })
		if len(given) == 0 {
			call.Params.Arguments = nil
		} else if call.Params.Arguments, err = json.Marshal(given); err != nil {
			return nil, err
		}
		return next(ctx, method, req)
	}
}

// explainBadArguments adds the next step to the SDK's error for arguments that do not match a schema.
func explainBadArguments(next mcp.MethodHandler) mcp.MethodHandler {
	return func(ctx context.Context, method string, req mcp.Request) (mcp.Result, error) {
		result, err := next(ctx, method, req)
		r, ok := result.(*mcp.CallToolResult)
		if ok && r != nil && r.GetError() != nil && !errors.As(r.GetError(), new(callError)) {
			text := "nothing was done: correct the arguments to match the tool's input schema, and call it again: " + r.GetError().Error()
			r.Content = []mcp.Content{&mcp.TextContent{Text: text}}
		}
		return result, err
	}
}
