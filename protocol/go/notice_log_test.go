package featuregrid

import (
	"bytes"
	"log/slog"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	pb "featuregrid.local/featuregrid/featuregridpb"
	"featuregrid.local/featuregrid/internal/scripted"
)

func TestOmittedViewsAndMissingRequestValuesAreExposedAndLoggedOnce(t *testing.T) {
	pushed := replyOf(present(`ints {values: 1}`) + `missing_request_values: ["bonus", "rate"]`)
	push := must(proto.Marshal(&pb.PushResponse{Before: pushed, After: pushed, OmittedViews: []string{"other"}}))
	read := must(proto.Marshal(replyOf(packedOne + `missing_request_values: ["bonus", "city"]`)))
	node := scripted.Start(t, scripted.Replay(read, push, read, push))
	var logged bytes.Buffer
	client := connect(t, Config{Logger: slog.New(slog.NewTextHandler(&logged, nil))}, node.Address)

	for range 2 {
		wantEqual(t, must(client.Read(t.Context(), anyRead)).MissingRequestValues(), []string{"bonus", "city"})
		result := must(client.Push(t.Context(), anyPush))
		wantEqual(t, result.After.MissingRequestValues(), []string{"bonus", "rate"})
		wantEqual(t, result.OmittedViews, []string{"other"})
	}
	for _, notice := range []string{"name=bonus", "name=city", "name=rate", "source=payments view=other"} {
		wantEqual(t, strings.Count(logged.String(), notice), 1)
	}
}
