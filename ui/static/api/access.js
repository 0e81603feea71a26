// What the user may do, according to the server.

import { request } from './request.js';

export async function allows(resourceAttributes) {
  const body = { apiVersion: 'authorization.k8s.io/v1', kind: 'SelfSubjectAccessReview', spec: { resourceAttributes } };
  const review = await request('/apis/authorization.k8s.io/v1/selfsubjectaccessreviews', { method: 'POST', body });
  return review.status.allowed;
}
