// Apache's Go client as a concurrent member, as tests/src/member.rs describes it. It is built in the module of the benchmark.
package main

import (
	"context"
	"fmt"
	"log"
	"maps"
	"os"
	"os/signal"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/apache/rocketmq-client-go/v2"
	"github.com/apache/rocketmq-client-go/v2/consumer"
	"github.com/apache/rocketmq-client-go/v2/primitive"
	"github.com/apache/rocketmq-client-go/v2/rlog"
)

var (
	nameServer, group, name = os.Args[1], os.Args[2], os.Args[5]
	// The own queues of each topic.
	owned     = map[string]string{}
	ownedLock sync.Mutex
)

func main() {
	rlog.SetLogLevel("fatal")
	terminated := make(chan os.Signal, 1)
	signal.Notify(terminated, syscall.SIGTERM)
	member, err := rocketmq.NewPushConsumer(
		consumer.WithNsResolver(primitive.NewPassthroughResolver([]string{nameServer})),
		consumer.WithGroupName(group),
		consumer.WithConsumeFromWhere(consumer.ConsumeFromFirstOffset),
		consumer.WithMaxReconsumeTimes(2),
		consumer.WithStrategy(allocate))
	check(err)
	for topic, tags := range map[string]string{"-orders": "paid || sent", "-refunds": "open"} {
		check(member.Subscribe(group+topic, consumer.MessageSelector{Type: consumer.TAG, Expression: tags}, handle))
	}
	check(member.Start())
	<-terminated
	check(member.Shutdown())
	report("left")
}

// The default strategy. The client has no other way to tell its queues.
func allocate(group, id string, queues []*primitive.MessageQueue, ids []string) []*primitive.MessageQueue {
	share, text := consumer.AllocateByAveragely(group, id, queues, ids), ""
	for _, queue := range share {
		text += fmt.Sprintf(" %s/%d", queue.Topic, queue.QueueId)
	}
	ownedLock.Lock()
	defer ownedLock.Unlock()
	if len(queues) > 0 && owned[queues[0].Topic] != text {
		owned[queues[0].Topic] = text
		report("owns" + strings.Join(slices.Sorted(maps.Values(owned)), ""))
	}
	return share
}

func handle(ctx context.Context, messages ...*primitive.MessageExt) (consumer.ConsumeResult, error) {
	message, began := messages[0], time.Now().UnixMicro()
	settings, _ := primitive.GetConcurrentlyCtx(ctx)
	var key, millis, failures int32
	_, err := fmt.Sscan(string(message.Body), &key, &millis, &failures, &settings.DelayLevelWhenNextConsume)
	check(err)
	time.Sleep(time.Duration(millis) * time.Millisecond)
	attempt, outcome, result := message.ReconsumeTimes+1, "handled", consumer.ConsumeSuccess
	if attempt <= failures {
		outcome, result = "failed", consumer.ConsumeRetryLater
	}
	report(fmt.Sprintf("%s %s %s %d %d", outcome, message.MsgId, message.Topic, attempt, began))
	return result, nil
}

func report(event string) {
	fmt.Println(time.Now().UnixMicro(), name, event)
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
