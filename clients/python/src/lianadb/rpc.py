"""The methods of the application API, for use with `Client.call` and `AsyncClient.call`."""

from google.protobuf.message import Message

import lianadb.pb as pb


class Method[Request: Message, Response: Message]:
    """Describes an RPC and how the client retries it."""

    def __init__(self, name: str, request: type[Request], response: type[Response], *, write: bool = False) -> None:
        self.path = "/liana.v1." + name
        self.encoded_path = self.path.encode()
        self.request = request
        self.response = response
        self.write = write
        fields = request.DESCRIPTOR.fields_by_name
        if write and "writer" not in fields:
            raise ValueError(f"{name} has no writer field, so it cannot be retried safely")
        self.has_request_id = "request_id" in fields
        self.has_hint = "hint" in response.DESCRIPTOR.fields_by_name
        self.has_token = ("token" if write else "consistency") in fields


AddEdge = Method("Graph/AddEdge", pb.AddEdgeRequest, pb.AddEdgeResponse, write=True)
DeleteEdge = Method("Graph/DeleteEdge", pb.DeleteEdgeRequest, pb.DeleteEdgeResponse, write=True)
UpdateEdge = Method("Graph/UpdateEdge", pb.UpdateEdgeRequest, pb.UpdateEdgeResponse, write=True)
ToggleEdge = Method("Graph/ToggleEdge", pb.ToggleEdgeRequest, pb.ToggleEdgeResponse, write=True)
MutateEdges = Method("Graph/MutateEdges", pb.MutateEdgesRequest, pb.MutateEdgesResponse, write=True)
GetEdge = Method("Graph/GetEdge", pb.GetEdgeRequest, pb.GetEdgeResponse)
HasEdge = Method("Graph/HasEdge", pb.HasEdgeRequest, pb.HasEdgeResponse)
HasEdges = Method("Graph/HasEdges", pb.HasEdgesRequest, pb.HasEdgesResponse)
ListEdges = Method("Graph/ListEdges", pb.ListEdgesRequest, pb.ListEdgesResponse)
CountEdges = Method("Graph/CountEdges", pb.CountEdgesRequest, pb.CountEdgesResponse)
BatchCountEdges = Method("Graph/BatchCountEdges", pb.BatchCountEdgesRequest, pb.BatchCountEdgesResponse)
GetVertices = Method("Graph/GetVertices", pb.GetVerticesRequest, pb.GetVerticesResponse)
GetRanking = Method("Graph/GetRanking", pb.GetRankingRequest, pb.GetRankingResponse)
GetTotals = Method("Graph/GetTotals", pb.GetTotalsRequest, pb.GetTotalsResponse)
DeleteVertex = Method("Graph/DeleteVertex", pb.DeleteVertexRequest, pb.VertexJob, write=True)
HideVertex = Method("Graph/HideVertex", pb.HideVertexRequest, pb.VertexJob, write=True)
UnhideVertex = Method("Graph/UnhideVertex", pb.UnhideVertexRequest, pb.VertexJob, write=True)
ClearEdges = Method("Graph/ClearEdges", pb.ClearEdgesRequest, pb.VertexJob, write=True)
GetVertexJob = Method("Graph/GetVertexJob", pb.GetVertexJobRequest, pb.VertexJob)
ListJobs = Method("Graph/ListJobs", pb.ListJobsRequest, pb.ListJobsResponse)
# The client merges the messages of this stream into one response.
Traverse = Method("Graph/Traverse", pb.TraverseRequest, pb.TraverseResponse)
CombineLists = Method("Graph/CombineLists", pb.CombineListsRequest, pb.CombineListsResponse)
IntersectMany = Method("Graph/IntersectMany", pb.IntersectManyRequest, pb.IntersectManyResponse)

IncrBy = Method("Counters/IncrBy", pb.IncrByRequest, pb.IncrByResponse, write=True)
BatchIncrBy = Method("Counters/BatchIncrBy", pb.BatchIncrByRequest, pb.BatchIncrByResponse, write=True)
GetCounter = Method("Counters/Get", pb.GetCounterRequest, pb.GetCounterResponse)
BatchGetCounters = Method("Counters/BatchGet", pb.BatchGetCountersRequest, pb.BatchGetCountersResponse)
SetCounter = Method("Counters/Set", pb.SetCounterRequest, pb.SetCounterResponse, write=True)
DeleteCounter = Method("Counters/Delete", pb.DeleteCounterRequest, pb.DeleteCounterResponse, write=True)
