package main

import (
	"context"
	"errors"
	"log"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	jobs "semel/examples/semel/jobs/v1"
	pb "semel/examples/semel/v1"
)

type semel struct {
	jobs      jobs.JobServiceClient
	messaging pb.MessagingServiceClient
}

func connectSemel(address string) *semel {
	channel := must(grpc.NewClient(address, grpc.WithTransportCredentials(insecure.NewCredentials())))
	return &semel{jobs.NewJobServiceClient(channel), pb.NewMessagingServiceClient(channel)}
}

func call[In, Out any](method func(context.Context, In, ...grpc.CallOption) (Out, error), request In) (Out, error) {
	ctx, cancel := context.WithTimeout(context.Background(), callTimeout)
	defer cancel()
	return method(ctx, request)
}

func (s *semel) create() {
	// The largest limits, so that any number of delayed jobs fits.
	policy := &jobs.Policy{Topics: []string{*name}, MaxUnfinished: new(int64(10_000_000)), MaxUnfinishedBytes: new(int64(1 << 40))}
	must(call(s.jobs.PutQueue, &jobs.PutQueueRequest{Queue: *name, Policy: policy}))
}

func (s *semel) describe() figures {
	return patiently(func() (figures, error) {
		response, err := call(s.jobs.DescribeQueues, &jobs.DescribeQueuesRequest{Queues: []string{*name}})
		if err != nil {
			return nil, err
		}
		queue := response.Queues[0]
		if queue.Status == nil {
			return nil, errors.New(queue.Error.String())
		}
		return figures{"owner": queue.BrokerId, "ready": queue.Status.Ready, "running": queue.Status.Running}, nil
	})
}

func (s *semel) publish(values [][]byte) {
	request := &pb.PublishRequest{}
	for _, value := range values {
		request.Records = append(request.Records, &pb.PublishRecord{Topic: *name, Value: value})
	}
	must(call(s.messaging.Publish, request))
}

func (s *semel) receive(count int) ([]*jobs.Job, error) {
	response, err := call(s.jobs.Receive, &jobs.ReceiveRequest{Queue: *name, MaxJobs: int32(count)})
	if err == nil && len(response.Jobs) == 0 {
		err = errors.New("no job has become ready")
	}
	return response.GetJobs(), err
}

// settle returns the values of the jobs, once `add` has put them into a request and that has taken effect.
func (s *semel) settle(leased []*jobs.Job, add func(*jobs.SettleRequest, *jobs.Job)) (values [][]byte) {
	request := &jobs.SettleRequest{Queue: *name}
	for _, job := range leased {
		add(request, job)
		values = append(values, job.Record.Value)
	}
	for _, result := range must(call(s.jobs.Settle, request)).Results {
		if result.Outcome != jobs.Outcome_OUTCOME_APPLIED {
			log.Fatal(result)
		}
	}
	return values
}

func acknowledge(request *jobs.SettleRequest, job *jobs.Job) {
	ack := &jobs.Ack{Receipt: job.Receipt}
	if *outputs != "" {
		ack.Outputs = []*pb.PublishRecord{{Topic: *outputs, Value: job.Record.Value}}
	}
	request.Acks = append(request.Acks, ack)
}

func (s *semel) finish(count int) [][]byte {
	return s.settle(must(s.receive(count)), acknowledge)
}

func (s *semel) delay(count int) [][]byte {
	return s.settle(must(s.receive(count)), func(request *jobs.SettleRequest, job *jobs.Job) {
		request.Releases = append(request.Releases, &jobs.Release{Receipt: job.Receipt, DelayMs: (24 * time.Hour).Milliseconds()})
	})
}

func (s *semel) probe() figures {
	leased := patiently(func() ([]*jobs.Job, error) { return s.receive(1) })
	at := time.Now()
	s.settle(leased, acknowledge)
	return figures{"received_at_s": float64(at.UnixMicro()) / 1e6}
}

func (s *semel) check() figures {
	found, lost := make([]bool, *jobCount), *jobCount
	request := &jobs.ListJobsRequest{Queue: *name, State: jobs.JobState_JOB_STATE_DELAYED, Limit: 1000, WithRecords: true}
	for {
		page := must(call(s.jobs.ListJobs, request))
		for _, job := range page.Jobs {
			if value := job.Record.GetValue(); isIntact(value) {
				index := numberOf(value) - *first
				if index < 0 || index >= len(found) || found[index] {
					log.Fatalf("%s is listed twice, or was not delayed", job.Id)
				}
				found[index] = true
				lost--
			}
		}
		if request.Page = page.NextPage; request.Page == "" {
			return figures{"lost": lost}
		}
	}
}
