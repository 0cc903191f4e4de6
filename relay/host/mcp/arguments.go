package mcp

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"time"

	"github.com/google/jsonschema-go/jsonschema"
	"github.com/modelcontextprotocol/go-sdk/mcp"

	"github.com/agentmbx/agentmbx/relay/host"
	"github.com/agentmbx/agentmbx/relay/wire"
)

// Types of arguments that have limits or defaults. The SDK applies both.
type (
	pageSize        int
	byteOffset      int
	waitSeconds     int
	leaseSeconds    int
	responseSeconds int
	mailKind        string
	resultSize      int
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
		reflect.TypeFor[pageSize]():        integer(1, 100, 20),
		reflect.TypeFor[byteOffset]():      {Type: "integer", Minimum: new(0.0)},
		reflect.TypeFor[waitSeconds]():     {Type: "integer", Minimum: new(0.0), Default: fmt.Append(nil, maxWait.Seconds())},
		reflect.TypeFor[leaseSeconds]():    integer(1, host.MaxLease.Seconds(), host.DefaultLease.Seconds()),
		reflect.TypeFor[responseSeconds](): {Type: "integer", Minimum: new(1.0), Default: []byte("30")},
		reflect.TypeFor[mailKind]():        kinds,
		reflect.TypeFor[resultSize]():      integer(defaultResultSize, maxResultSize, defaultResultSize),
	}
}

// schemaFor returns the schema of T, in the forms that all common clients accept.
func schemaFor[T any]() (*jsonschema.Schema, error) {
	schema, err := jsonschema.For[T](&jsonschema.ForOptions{TypeSchemas: argumentSchemas()})
	if err == nil {
		simplify(schema)
	}
	return schema, err
}

// simplify gives each value one type instead of that type or null, and gives each object "properties".
func simplify(s *jsonschema.Schema) {
	if len(s.Types) == 2 && s.Types[0] == "null" {
		s.Type, s.Types = s.Types[1], nil
	}
	if s.Type == "object" && s.Properties == nil {
		s.Properties = map[string]*jsonschema.Schema{}
	}
	for _, property := range s.Properties {
		simplify(property)
	}
	if s.Items != nil {
		simplify(s.Items)
	}
}

// explainBadArguments adds the next step to the SDK's error for arguments that do not match a schema.
func explainBadArguments(next mcp.MethodHandler) mcp.MethodHandler {
	return func(ctx context.Context, method string, req mcp.Request) (mcp.Result, error) {
		result, err := next(ctx, method, req)
		r, ok := result.(*mcp.CallToolResult)
		if ok && r != nil && r.GetError() != nil && !errors.As(r.GetError(), new(callError)) {
			text := "nothing was done: correct the arguments to match the tool's input schema, and call it again: " + r.GetError().Error()
			r.Content = []mcp.Content{&mcp.TextContent{Text: shorten(text, maxNotes)}}
		}
		return result, err
	}
}
