//! The table of controllers.

use crate::{
    Options, attachdetach, certificates, clusterroleaggregation, controller::Controller, cronjob,
    daemonset, deployment, devicetainteviction, disruption, endpoints, endpointslice,
    ephemeralvolume, fencing, garbagecollector, horizontalpodautoscaler, ingress, job,
    loadbalancer, namespace, nodeipam, nodelifecycle, persistentvolume, podgc, protection,
    replicaset, resourceclaim, serviceaccount, serviceaddresses, statefulset, tokencleaner,
    ttlafterfinished, volumeexpansion,
};

/// All controllers, in alphabetical order of their names.
pub(crate) fn controllers(options: &Options) -> Vec<Box<dyn Controller>> {
    let all: Vec<Box<dyn Controller>> = vec![
        Box::new(certificates::Approver),
        Box::new(certificates::Cleaner),
        Box::new(certificates::SigningController::new(options)),
        Box::new(clusterroleaggregation::ClusterRoleAggregation),
        Box::new(cronjob::CronJobController::new()),
        Box::new(daemonset::DaemonSetController),
        Box::new(deployment::DeploymentController),
        Box::new(devicetainteviction::DeviceTaintEviction),
        Box::new(disruption::DisruptionController),
        Box::new(disruption::StalePodDisruption),
        Box::new(endpoints::EndpointsController),
        Box::new(endpointslice::EndpointSliceController),
        Box::new(endpoints::EndpointSliceMirroring),
        Box::new(ephemeralvolume::EphemeralVolumeController),
        Box::new(fencing::FencingController),
        Box::new(garbagecollector::GarbageCollector),
        Box::new(horizontalpodautoscaler::HorizontalPodAutoscalerController::new(options)),
        Box::new(ingress::IngressController),
        Box::new(job::JobController),
        Box::new(job::OrphanPods),
        Box::new(namespace::NamespaceController),
        Box::new(nodeipam::NodeIpamController::new(options)),
        Box::new(nodelifecycle::NodeLifecycleController::new(options)),
        Box::new(attachdetach::AttachDetach {
            never_times_out: options.disable_force_detach_on_timeout,
        }),
        Box::new(persistentvolume::ClaimBinder),
        Box::new(persistentvolume::VolumeBinder),
        Box::new(volumeexpansion::VolumeExpander),
        Box::new(protection::VolumeProtection),
        Box::new(protection::ClaimProtection),
        Box::new(podgc::PodGarbageCollector::new(options)),
        Box::new(replicaset::ReplicaSetController),
        Box::new(replicaset::ReplicationManager),
        Box::new(resourceclaim::PodClaims),
        Box::new(resourceclaim::ClaimReservations),
        Box::new(serviceaccount::RootCaPublisher::new(options)),
        Box::new(serviceaddresses::ServiceCidrController),
        Box::new(serviceaddresses::AddressController),
        Box::new(loadbalancer::LoadBalancerController::new(options)),
        Box::new(serviceaccount::ServiceAccountController),
        Box::new(serviceaccount::TokensController::new(options)),
        Box::new(statefulset::StatefulSetController),
        Box::new(nodelifecycle::TaintEvictionController::new(options)),
        Box::new(tokencleaner::TokenCleaner),
        Box::new(ttlafterfinished::TtlAfterFinished),
        Box::new(protection::AttributesClassProtection),
    ];
    all.into_iter().filter(|controller| options.enables(controller.name())).collect()
}
