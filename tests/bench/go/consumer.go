package main

import (
	"context"
	"fmt"
	"os"
	"runtime"
	"strconv"
	"sync"
	"time"

	"github.com/apache/rocketmq-client-go/v2"
	"github.com/apache/rocketmq-client-go/v2/consumer"
	"github.com/apache/rocketmq-client-go/v2/primitive"
)

// Receives the messages of a topic with a new group, and returns after the first one.
func (b *bench) consume(options map[string]string) {
	topic := "BenchTopic"
	if _, isLimited := options["--rate"]; isLimited {
		topic = "BenchTimedTopic"
	}
	if timed, isGiven := options["--timed-topic"]; isGiven {
		topic = timed
	}
	client, err := rocketmq.NewPushConsumer(
		consumer.WithNsResolver(primitive.NewPassthroughResolver([]string{options["--server"]})),
		consumer.WithGroupName(fmt.Sprintf("bench-consumers-%d", os.Getpid())),
		consumer.WithConsumeFromWhere(consumer.ConsumeFromFirstOffset))
	fail(err)
	start, received := time.Now().UnixMicro(), make(chan struct{})
	first := sync.OnceFunc(func() { close(received) })
	receive := func(_ context.Context, messages ...*primitive.MessageExt) (consumer.ConsumeResult, error) {
		for _, message := range messages {
			runtime.Gosched()
			if message.Body[0] != '.' {
				// It begins with the time of the send. Messages from before the start of this process are skipped.
				sent, err := strconv.ParseInt(string(message.Body[:16]), 10, 64)
				fail(err)
				if sent < start {
					continue
				}
				b.record(time.Since(time.UnixMicro(sent)))
			}
			b.completed.Add(1)
			first()
		}
		return consumer.ConsumeSuccess, nil
	}
	fail(client.Subscribe(topic, consumer.MessageSelector{}, receive))
	fail(client.Start())
	<-received
	// An empty line announces the first response.
	fmt.Println()
}
